# What an application does with asyncpg, on a chain with a token.
import asyncio
import sys

import asyncpg


async def main():
    c = await asyncpg.connect(sys.argv[1])
    print([row["number"] for row in await c.fetch("SELECT number FROM chain.blocks WHERE number < $1 ORDER BY 1", 7)])
    async with c.transaction():
        print(tuple(await c.fetchrow("SELECT count(*), sum(amount)::bigint, max(standard) FROM chain.token_transfers")))
    await c.close()


asyncio.run(main())
