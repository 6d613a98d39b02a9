import asyncio
import os
from urllib.request import urlopen

import holdfast


def call(service):
    with urlopen(f"{os.environ['SERVICES_URL']}/{service}") as response:
        return response.read().decode()


def verify_event(request):
    return {"id": request.GET["id"]}


def export_account(account_id):
    call("export")


def send_report():
    call("report")


def accounts_without_statement():
    return [7]


def send_statement(account):
    call("statements")


async def send_digest():
    await asyncio.to_thread(call, "digest")


def ship_order(event):
    return call("ship")


def find_charge(key):
    return call(f"find?key={key}") or None


def charge(order, key):
    return call(f"charge?key={key}")


async def find_charge_async(key):
    return await asyncio.to_thread(find_charge, key)


async def charge_async(order, key):
    return await asyncio.to_thread(charge, order, key)


def publish_outbox():
    call("outbox")


async def publish_outbox_async():
    await asyncio.to_thread(call, "async-outbox")


def render_invoice(invoice_id):
    return call("render")


def update_preview(document_id):
    if call("preview") == "outage":
        raise holdfast.UnavailableError("from the work")


def fetch_price(sku):
    return int(call("price"))
