"""Locks and SQLAlchemy's transactions, on the PostgreSQL server at HOLDFAST_TEST_DATABASE_URL."""

# ruff: noqa: E402

import asyncio
import json
import os
import uuid
from concurrent.futures import ThreadPoolExecutor
from typing import Annotated

import pytest
from conftest import require_variable

import holdfast
from holdfast.testing import AsyncFakeClient, FakeClient

for module in "fastapi", "flask_sqlalchemy", "sqlmodel":
    pytest.importorskip(module)

import sqlmodel
from fastapi import Depends, FastAPI
from flask import Flask
from flask_sqlalchemy import SQLAlchemy
from sqlalchemy import NullPool, create_engine, insert, select, text, update
from sqlalchemy.exc import IntegrityError
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

from holdfast.fastapi import IdempotentRouter

BUYERS = 4
OLDER = r"began before lock 'stock'.*session\.commit\(\) before"
UNCOMMITTED = r"lock 'stock' has ended before.*session\.commit\(\) inside"


class Item(sqlmodel.SQLModel, table=True):
    __tablename__ = "holdfast_test_items"
    sku: str = sqlmodel.Field(primary_key=True)
    stock: int


@pytest.fixture(scope="module")
def engine():
    require_variable("HOLDFAST_TEST_DATABASE_URL", "a URL such as postgresql+psycopg://localhost/test")
    engine = create_engine(os.environ["HOLDFAST_TEST_DATABASE_URL"], poolclass=NullPool)
    sqlmodel.SQLModel.metadata.create_all(engine)
    return engine


@pytest.fixture
def sku(engine):
    sku = str(uuid.uuid4())
    with Session(engine) as session, session.begin():
        session.add(Item(sku=sku, stock=1))
    return sku


@pytest.fixture
def session(engine):
    with Session(engine) as session:
        yield session


@pytest.fixture
def locks():
    with FakeClient() as client:
        yield client


def stock_of(engine, sku):
    with Session(engine) as session:
        return session.get(Item, sku).stock


def log_in(session):
    session.execute(text("SELECT 1"))


def sell(item):
    is_available = item.stock > 0
    if is_available:
        item.stock -= 1
    return is_available


async def post(app, path):
    """Return the status and the JSON of a response."""
    messages = []

    async def receive():
        return {"type": "http.request"}

    async def send(message):
        messages.append(message)

    headers = [(b"idempotency-key", b"0123456789abcdef")]
    await app({"type": "http", "method": "POST", "path": path, "query_string": b"", "headers": headers}, receive, send)
    return messages[0]["status"], json.loads(messages[1]["body"])


def rush(app, path):
    async def buyers():
        return await asyncio.gather(*(post(app, path) for _ in range(BUYERS)), return_exceptions=True)

    return asyncio.run(buyers())


def assert_refused(outcomes, problem):
    for outcome in outcomes:
        assert isinstance(outcome, RuntimeError)
        with pytest.raises(RuntimeError, match=problem):
            raise outcome


@pytest.fixture(params=[Session, sqlmodel.Session])
def shop(request, engine, locks):
    def get_session():
        with request.param(engine) as session:
            yield session
            session.commit()

    Db = Annotated[Session, Depends(get_session)]

    def login(session: Db):
        log_in(session)

    def get_item(sku: str, session: Db):
        return session.get(Item, sku)

    app = FastAPI()

    @app.post("/commit-in-dependency/{sku}")
    @locks.lock("stock")
    def commit_in_dependency(sku: str, session: Db):
        return sell(session.get(Item, sku))

    @app.post("/load-in-dependency/{sku}")
    @locks.lock("stock")
    def load_in_dependency(item: Annotated[Item, Depends(get_item)]):
        return sell(item)

    @app.post("/commit-inside/{sku}")
    @app.post("/login/{sku}", dependencies=[Depends(login)])
    @locks.lock("stock")
    def commit_inside(sku: str, session: Db):
        sold = sell(session.get(Item, sku))
        session.commit()
        return sold

    @app.post("/login-and-commit/{sku}", dependencies=[Depends(login)])
    def commit_first(sku: str, session: Db):
        session.commit()
        return commit_inside(sku, session)

    return app


@pytest.mark.parametrize(
    ("path", "problem"), [("commit-in-dependency", UNCOMMITTED), ("load-in-dependency", OLDER), ("login", OLDER)]
)
def test_fastapi_endpoint_that_would_oversell_is_refused(shop, engine, sku, path, problem):
    assert_refused(rush(shop, f"/{path}/{sku}"), problem)
    assert stock_of(engine, sku) == 1


@pytest.mark.parametrize("path", ["commit-inside", "login-and-commit"])
def test_fastapi_endpoint_that_commits_inside_sells_one(shop, engine, sku, path):
    assert sorted(rush(shop, f"/{path}/{sku}")) == [(200, False)] * (BUYERS - 1) + [(200, True)]
    assert stock_of(engine, sku) == 0


def test_async_session(engine, sku):
    async_engine = create_async_engine(engine.url, poolclass=NullPool)
    locks = AsyncFakeClient()

    async def buy(logs_in, commits):
        async with AsyncSession(async_engine) as session:
            if logs_in:
                await session.run_sync(log_in)
            async with locks.lock("stock"):
                sell(await session.get(Item, sku))
                if commits:
                    await session.commit()

    with pytest.raises(RuntimeError, match=OLDER):
        asyncio.run(buy(logs_in=True, commits=True))
    with pytest.raises(RuntimeError, match=UNCOMMITTED):
        asyncio.run(buy(logs_in=False, commits=False))
    asyncio.run(buy(logs_in=False, commits=True))
    assert stock_of(engine, sku) == 0


def test_flask_sqlalchemy(engine, sku, locks):
    app = Flask(__name__)
    app.config.update(
        SQLALCHEMY_DATABASE_URI=engine.url, SQLALCHEMY_ENGINE_OPTIONS={"poolclass": NullPool}, TESTING=True
    )
    db = SQLAlchemy(app)

    @app.post("/<steps>")
    def buy(steps):
        if "login" in steps:
            log_in(db.session)
        with locks.lock("stock"):
            sold = sell(db.session.get(Item, sku))
            if "commit" in steps:
                db.session.commit()
        db.session.commit()
        return {"sold": sold}

    for steps, problem in ("login+commit", OLDER), ("nothing", UNCOMMITTED):
        with pytest.raises(RuntimeError, match=problem):
            app.test_client().post(f"/{steps}")
    with ThreadPoolExecutor(BUYERS) as pool:
        assert sum(pool.map(lambda _: app.test_client().post("/commit").json["sold"], range(BUYERS))) == 1


WRITES = {
    "add": lambda session, sku: session.add(Item(sku=sku + "2", stock=1)),
    "delete": lambda session, sku: session.delete(session.get(Item, sku)),
    "flush": lambda session, sku: (sell(session.get(Item, sku)), session.flush()),
    "update": lambda session, sku: session.execute(update(Item).where(Item.sku == sku).values(stock=0)),
    "text": lambda session, sku: session.execute(text(f"update {Item.__tablename__} set stock = 0 where false")),
    "comment": lambda session, sku: session.execute(text(f"-- sell\ndelete from {Item.__tablename__} where false")),
    "with": lambda session, sku: session.execute(
        text(f"with x as (select 1) update {Item.__tablename__} as i set stock = 0 where false")
    ),
    "connection": lambda session, sku: session.connection().execute(
        update(Item).where(Item.sku == sku).values(stock=0)
    ),
    "bulk": lambda session, sku: session.bulk_update_mappings(Item, [{"sku": sku, "stock": 0}]),
}


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_each_kind_of_write_needs_a_commit(locks, session, sku, write):
    with pytest.raises(RuntimeError, match=UNCOMMITTED), locks.lock("stock"):
        write(session, sku)
    assert not locks.list_locks().locks
    session.rollback()
    with locks.lock("stock"), session.begin():
        write(session, sku)


def test_lease_from_acquire_is_checked_too(locks, session, sku):
    def buy(finish):
        lease = locks.acquire("stock", wait=0)
        try:
            sell(session.get(Item, sku))
            finish()
        finally:
            lease.release()

    with pytest.raises(RuntimeError, match=UNCOMMITTED):
        buy(session.flush)
    with pytest.raises(RuntimeError, match=OLDER):
        buy(session.commit)
    session.rollback()
    with pytest.raises(ZeroDivisionError):
        buy(lambda: 1 / 0)
    session.rollback()
    buy(session.commit)
    assert session.get(Item, sku).stock == 0


def test_safe_uses_are_allowed(locks, session, sku):
    with locks.lock("only reads"):
        log_in(session)
        session.get(Item, sku).stock += 0
    with locks.lock("does not use the open transaction"):
        pass
    for options in {"in_transaction": True}, {"limit": 3}:
        with locks.lock("exempt", **options):
            WRITES["update"](session, sku)
    session.rollback()

    with locks.lock("outer"):
        with locks.lock("inner"):
            item = session.get(Item, sku)
        with locks.lock("outer", reentrant=True):
            item.stock = 5
        session.commit()


def test_statements_that_leave_nothing_to_commit_are_allowed(locks, engine, session, sku):
    with locks.lock("stock"):
        item = session.get(Item, sku, with_for_update=True)
        item.stock = item.stock
        session.flush()
        with pytest.raises(IntegrityError), session.begin_nested():
            session.execute(insert(Item).values(sku=sku, stock=1))
    session.rollback()
    autocommit = {"isolation_level": "AUTOCOMMIT"}
    for bind in engine.execution_options(**autocommit), create_engine(engine.url, poolclass=NullPool, **autocommit):
        with Session(bind) as immediate, locks.lock("stock"):
            WRITES["update"](immediate, sku)


def test_object_that_outlasts_the_commit_must_be_refreshed(engine, sku):
    """With expire_on_commit=False, which is usual for an AsyncSession, a second query returns the cached values."""
    async_engine = create_async_engine(engine.url, poolclass=NullPool)
    locks = AsyncFakeClient()

    async def buy(refreshes):
        async with AsyncSession(async_engine, expire_on_commit=False) as session:
            item = await session.get(Item, sku)
            await session.commit()
            async with locks.lock("stock"):
                if refreshes:
                    await session.refresh(item)
                sold = sell(await session.scalar(select(Item).where(Item.sku == sku)))
                await session.commit()
                item.stock += 0  # it stays fresh
            return sold

    async def buyers(refreshes):
        return await asyncio.gather(*(buy(refreshes) for _ in range(BUYERS)), return_exceptions=True)

    assert_refused(asyncio.run(buyers(refreshes=False)), r"this Item was loaded before lock 'stock'.*refresh\(\)")
    assert sorted(asyncio.run(buyers(refreshes=True))) == [False] * (BUYERS - 1) + [True]
    assert stock_of(engine, sku) == 0


def test_object_that_is_loaded_under_the_lock_needs_no_refresh(locks, engine, sku):
    with Session(engine, expire_on_commit=False) as session, locks.lock("stock"):
        item = session.get(Item, sku)
        session.commit()
        assert sell(item)
        session.commit()


def test_test_suite_that_wraps_each_test_in_a_transaction(locks, engine, sku):
    with engine.connect() as connection, connection.begin() as outer:
        with Session(connection, join_transaction_mode="create_savepoint") as session:
            WRITES["add"](session, sku)
            session.flush()
            with locks.lock("stock"):
                assert sell(session.get(Item, sku))
                session.commit()
        outer.rollback()
    assert stock_of(engine, sku) == 1


RUNS = {
    "once": lambda locks, work: locks.once("payment", work),
    "job": lambda locks, work: locks.run_job("payment", work, once_per="month"),
    "lock in a job": lambda locks, work: locks.run_job("payment", locks.lock("stock")(work), once_per="month"),
}


@pytest.mark.parametrize("run", RUNS.values(), ids=RUNS)
def test_run_with_uncommitted_changes_is_neither_repeated_nor_lost(locks, engine, session, sku, caplog, run):
    payments = []

    def pay(lease):
        payments.append(1)
        sell(session.get(Item, sku))

    for _ in range(2):
        log_in(session)
        run(locks, pay)
        session.commit()
    assert (len(payments), stock_of(engine, sku)) == (1, 0)
    assert "has ended before the changes" in caplog.text


def test_refusal_inside_once_does_not_repeat_the_payment(locks, session, sku):
    payments = []

    @locks.lock("stock")
    def pay(lease):
        payments.append(1)
        sell(session.get(Item, sku))

    with pytest.raises(RuntimeError, match=UNCOMMITTED + ".*forget the key"):
        locks.once("payment", pay)
    with pytest.raises(holdfast.ConflictError):
        locks.once("payment", pay)
    assert len(payments) == 1


def test_refusal_inside_an_idempotent_endpoint_does_not_repeat_the_payment(locks, session, sku):
    payments = []
    router = IdempotentRouter(AsyncFakeClient(), user=lambda: 7)

    @router.post("/checkout")
    @locks.lock("stock")
    def checkout():
        payments.append(1)
        sell(session.get(Item, sku))

    app = FastAPI()
    app.include_router(router)
    with pytest.raises(RuntimeError, match=UNCOMMITTED):
        asyncio.run(post(app, "/checkout"))
    assert asyncio.run(post(app, "/checkout"))[0] == 500
    assert len(payments) == 1
