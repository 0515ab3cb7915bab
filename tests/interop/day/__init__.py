"""The ordinary day: four organisations use one cluster of real processes, and nobody lies.

    cd tests/interop && python3 -B -m day --help

A scene (`ordinary`, `limits`, `peak`) plays on a `stage`, which has a `network`, a `cluster`, its
`admins` and a `watch`. The scene `members` is the ordinary one with other `events`. `writers`,
`readers`, a `stuck` consumer and the `audit` record what they see in a `history`. The `judge` reads
only that history.

One organisation has `kafka_users`, for which the judge has further `kafka_rules`.

To add a feature, let a writer or a reader use it, record what it sees, and give the judge a rule.
Each rule needs a falsified history in `test_day_judge.py`, or in `test_day_kafka.py`.
"""
