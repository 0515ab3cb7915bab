"""A replicated ledger: python3 ledger.py --gateway http://127.0.0.1:26657 --dir data --port 8000

This file is the business. replica.py does the rest, and docs/application.md explains both.
"""

from sqlite3 import Connection
from typing import Any

from replica import Application, Context, Refused, main

SCHEMA = "create table accounts (name text primary key, balance integer, changed_ns integer)"
BALANCE_MAX = 10**15


def apply(db: Connection, command: Any, context: Context) -> Any:
    match command:
        case {"deposit": amount, "to": str(payee)} if is_amount(amount):
            return {"balance": add(db, payee, amount, context)}
        case {"transfer": amount, "from": str(payer), "to": str(payee)} if is_amount(amount):
            add(db, payer, -amount, context)
            add(db, payee, amount, context)
            return {"balance": balance(db, payer)}
    raise Refused("expected a deposit or a transfer of a positive whole amount")


def read(db: Connection, path: list[str]) -> Any:
    match path:
        case ["accounts"]:
            return dict(db.execute("select name, balance from accounts order by name"))
        case ["accounts", name]:
            return {"balance": balance(db, name)}
    return None


def is_amount(value: Any) -> bool:
    return type(value) is int and value > 0


def balance(db: Connection, name: str) -> int:
    row = db.execute("select balance from accounts where name = ?", [name]).fetchone()
    return row[0] if row else 0


def add(db: Connection, name: str, amount: int, context: Context) -> int:
    total = balance(db, name) + amount
    if not 0 <= total <= BALANCE_MAX:
        raise Refused(f"{name} would have {total}")
    db.execute("replace into accounts values (?, ?, ?)", [name, total, context.time_ns])
    return total


if __name__ == "__main__":
    main(Application("ledger", SCHEMA, apply, read))
