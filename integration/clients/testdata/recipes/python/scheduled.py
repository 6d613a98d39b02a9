"""The FastAPI application that has a scheduler, with a log that shows the skipped runs."""

import logging
import os

import uvicorn
from shop.main import app

logging.basicConfig(level=logging.INFO)
uvicorn.run(app, port=int(os.environ["PORT"]))
