"""delay.py LISTEN TARGET: forwards connections, and delays each direction by 20 ms."""

import asyncio
import sys
from contextlib import suppress


async def forward(reader, writer):
    with suppress(OSError):
        while data := await reader.read(1 << 16):
            await asyncio.sleep(0.02)
            writer.write(data)
    writer.close()


async def serve(reader, writer):
    target_reader, target_writer = await asyncio.open_connection(*sys.argv[2].split(":"))
    await asyncio.gather(forward(reader, target_writer), forward(target_reader, writer))


async def main():
    server = await asyncio.start_server(serve, *sys.argv[1].split(":"))
    await server.serve_forever()


asyncio.run(main())
