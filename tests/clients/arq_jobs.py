"""arq, which takes an EXEC that fails for a duplicate, and drops the job. See queues.py."""

import asyncio
from collections.abc import Callable

import queues
from arq import create_pool
from arq.connections import RedisSettings


async def double(_context: object, n: int) -> int:
    return queues.double(n)


class Settings:
    functions = (double,)
    redis_settings = RedisSettings.from_dsn(queues.URL)


def main() -> None:
    with asyncio.Runner() as runner:
        pool = runner.run(create_pool(Settings.redis_settings))

        def enqueue(n: int) -> Callable[[], object]:
            job = runner.run(pool.enqueue_job("double", n))
            assert job is not None
            return lambda: (info := runner.run(job.result_info())) and info.result

        # A job takes several distributed transactions, which all wait for the slot of the queue.
        queues.check_queue(["arq", "arq_jobs.Settings"], enqueue, every=6)


if __name__ == "__main__":
    main()
