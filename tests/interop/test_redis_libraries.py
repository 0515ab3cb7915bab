"""Libraries that were written for Redis, unchanged."""

import contextlib
import datetime
import itertools
import os
import random
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import limits
import pottery
import redis
import redlock
import sherlock
from apscheduler.jobstores.redis import RedisJobStore
from apscheduler.schedulers.background import BackgroundScheduler
from django.core.cache.backends.redis import RedisCache
from redis_support import WithGateway
from support import HERE, PATIENCE_S, eventually, free_port, listens

HAS_RUN = threading.Event()


def job():
    HAS_RUN.set()


class Libraries(WithGateway):
    def test_locks_are_taken_and_released(self):
        manager = redlock.Redlock([self.redis], retry_count=1)
        lock = manager.lock("redlock", 60_000)
        self.assertFalse(manager.lock("redlock", 60_000))
        manager.unlock(lock)
        self.assertTrue(manager.lock("redlock", 60_000))
        for make in (
            lambda: pottery.Redlock(key="pottery", masters={self.redis}, auto_release_time=60),
            lambda: sherlock.RedisLock("sherlock", client=self.redis, expire=60),
        ):
            one, other = make(), make()
            self.assertTrue(one.acquire(blocking=False))
            self.assertFalse(other.acquire(blocking=False))
            one.release()
            self.assertTrue(other.acquire(blocking=False))

    def test_limits(self):
        storage = limits.storage.storage_from_string(f"redis://127.0.0.1:{self.port}")
        for kind in "FixedWindowRateLimiter", "SlidingWindowCounterRateLimiter":
            limiter, limit = getattr(limits.strategies, kind)(storage), limits.parse("5/year")
            self.assertEqual([limiter.hit(limit, kind) for _ in range(7)], [True] * 5 + [False] * 2)
            limiter.clear(limit, kind)
            self.assertTrue(limiter.hit(limit, kind))

    def test_the_cache_of_django(self):
        cache = RedisCache(f"redis://127.0.0.1:{self.port}", {})
        pages = {f"page-{number}": os.urandom(200_000) for number in range(10)}
        cache.set_many(pages)
        self.assertEqual(cache.get_many([*pages, "none"]), pages)
        self.assertEqual((cache.add("n", 1), cache.incr("n"), cache.touch("n", None)), (True, 2, True))
        cache.clear()
        self.assertEqual(self.redis.dbsize(), 0)

    def test_a_job_of_apscheduler_outlives_its_scheduler(self):
        def start():
            scheduler = BackgroundScheduler(jobstores={"default": RedisJobStore(port=self.port)}, timezone="UTC")
            scheduler.start(paused=True)
            return scheduler

        first = start()
        first.add_job(job, run_date=datetime.datetime.now(datetime.UTC), misfire_grace_time=None)
        first.shutdown()
        second = start()
        second.resume()
        self.assertTrue(HAS_RUN.wait(PATIENCE_S))
        eventually("the job is removed", lambda: not second.get_jobs())
        second.shutdown()

    def test_those_for_node(self):
        self.cluster.run(f"node {HERE}/redis_libraries.js {self.port}")

    def test_locks_and_limits_hold_on_two_gateways_while_nodes_and_gateways_die(self):
        ports = [self.port, free_port()]
        second = f"twostep gateway --cluster ../client-0 --redis 127.0.0.1:{ports[1]}"
        self.cluster.start("second", second, supervised=True)
        eventually("it listens", lambda: listens(ports[1]))
        until = time.monotonic() + float(os.environ.get("CHAOS_S", 15))
        held, admitted, limit = [], [], limits.parse("7/year")
        attempts = itertools.count()

        def continues():
            """A busy machine gets more time to show enough locks, and a limit that is reached."""
            now = time.monotonic()
            return now < until or now < until + PATIENCE_S and (len(held) <= 20 or max(Counter(admitted).values(), default=0) < 7)

        def contend(number):
            port = ports[number % 2]
            client = self.connect(port)
            storage = limits.storage.storage_from_string(f"redis://127.0.0.1:{port}")
            limiter = limits.strategies.SlidingWindowCounterRateLimiter(storage)
            while continues():
                begun = time.monotonic()
                with contextlib.suppress(redis.RedisError, pottery.exceptions.PrimitiveError):
                    name = str(next(attempts) // 24)
                    if limiter.hit(limit, name):
                        admitted.append(name)
                    lock = pottery.Redlock(key="lock", masters={client}, auto_release_time=2)
                    if lock.acquire(blocking=False):
                        since = time.monotonic()
                        time.sleep(0.005)
                        if since < begun + 2:
                            held.append((since, min(time.monotonic(), begun + 2)))
                        lock.release()

        with ThreadPoolExecutor(8) as pool:
            contenders, draw = pool.map(contend, range(8)), random.Random(1)
            while time.monotonic() < until:
                node = draw.randrange(4)
                self.cluster.stop(f"node-{node}")
                time.sleep(1)
                self.cluster.processes["second"].kill()
                self.cluster.start_nodes([node])
                time.sleep(1)
            list(contenders)
        held = sorted(held)
        print(f"{len(held)} locks, {len(admitted)} admitted")
        self.assertGreater(len(held), 20)
        self.assertEqual([pair for pair in itertools.pairwise(held) if pair[0][1] > pair[1][0]], [])
        self.assertEqual(max(map(admitted.count, set(admitted))), 7)
