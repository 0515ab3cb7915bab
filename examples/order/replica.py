"""Applies each operation exactly once: python3 replica.py http://127.0.0.1:26657 copy.db

The cursor is stored in the same transaction as the effect, so it may be killed at any time.
Several copies may run on one database: only the copy that moves the cursor applies the operation.
TWOSTEP_TOKEN may hold the gateway's token.
"""

import base64
import http.client
import json
import os
import sqlite3
import sys
import time
import urllib.error
import urllib.request

gateway, db = sys.argv[1], sqlite3.connect(sys.argv[2])
SCHEMA = """
    pragma journal_mode = wal;
    pragma synchronous = normal;
    create table if not exists operations (decree, idx, bytes);
    create table if not exists position (cursor);
    insert into position select '1' where not exists (select * from position);
"""
headers = {"Authorization": f"Bearer {os.environ.get('TWOSTEP_TOKEN')}"}
while True:
    try:
        db.executescript(SCHEMA)
        (cursor,) = db.execute("select cursor from position").fetchone()
        request = urllib.request.Request(f"{gateway}/order?from={cursor}&progress=1", headers=headers)
        # Lines of progress come every few seconds, so a longer silence is a dead connection.
        with urllib.request.urlopen(request, timeout=30) as stream:
            for line in stream:
                one = json.loads(line)
                if "error" in one:
                    break  # If it lasts, the next request gets it as a status.
                with db:
                    moved = db.execute("update position set cursor = ? where cursor = ?", [one["cursor"], cursor])
                    if not moved.rowcount:
                        break  # Another copy was faster, so continue from its cursor.
                    if "operation_base64" in one:
                        row = one["decree"], one["index"], base64.b64decode(one["operation_base64"])
                        db.execute("insert into operations values (?, ?, ?)", row)  # Your effect goes here.
                cursor = one["cursor"]
    except sqlite3.OperationalError as error:
        if "locked" not in str(error):  # Another copy may hold the lock for long.
            raise
    except urllib.error.HTTPError as error:
        if error.code not in (502, 503, 504):
            sys.exit(error.read().decode())
        print(f"trying again: {error}", file=sys.stderr)
    except (OSError, ValueError, http.client.HTTPException) as error:
        print(f"trying again: {error}", file=sys.stderr)
    time.sleep(1)
