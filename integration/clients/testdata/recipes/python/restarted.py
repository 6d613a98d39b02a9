"""The FastAPI application after one startup and shutdown, as the second module of a test suite finds it."""

import asyncio
import os

import uvicorn
from shop.api import app


async def start_and_stop():
    async with app.router.lifespan_context(app):
        pass


asyncio.run(start_and_stop())
uvicorn.run(app, port=int(os.environ["PORT"]))
