"""The usual dependencies of a FastAPI application: one reads the row before any lock, and none commits."""

from typing import Annotated

from fastapi import Depends, Header, HTTPException
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

# As with MySQL's default, a transaction that began before the lock cannot see the previous holder's commit.
engine = create_async_engine("postgresql+psycopg://", isolation_level="REPEATABLE READ")


class Base(DeclarativeBase):
    pass


class Product(Base):
    __tablename__ = "products"
    sku: Mapped[str] = mapped_column(primary_key=True)
    stock: Mapped[int]


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    request_key: Mapped[str] = mapped_column(unique=True)
    receipt: Mapped[str]


async def get_session():
    async with AsyncSession(engine, expire_on_commit=False) as session:
        yield session


async def get_product_or_404(sku: str, session: Annotated[AsyncSession, Depends(get_session)]):
    product = await session.get(Product, sku)
    if not product:
        raise HTTPException(404)
    return product


def current_user_id(x_user: Annotated[str | None, Header()] = None):
    return x_user
