import asyncio
from typing import Annotated

from anyio import from_thread
from fastapi import BackgroundTasks, Depends, FastAPI, HTTPException, Request, Response, UploadFile
from fastapi.responses import FileResponse, RedirectResponse, StreamingResponse
from work import ROUTES, broken_stream, call, with_headers, work

import holdfast
from holdfast.fastapi import IdempotentRouter, current_run

locks = holdfast.AsyncClient()
app = FastAPI()


def user_id(request: Request):
    return request.headers.get("X-User")


def check_permission(request: Request):
    if "X-Revoked" in request.headers:
        raise HTTPException(403)


def transaction(request: Request):
    request.state.action = None
    request.state.committed = False
    yield
    if request.state.action == "fail-commit":
        raise OSError("the commit failed")
    request.state.committed = True


def send_mail():
    raise OSError("the mail server is down")


async def pay(
    request: Request,
    response: Response,
    tasks: BackgroundTasks,
    _: Annotated[None, Depends(check_permission)],
    file: UploadFile | None = None,
):
    run = current_run(request) if request.headers.get("Idempotency-Key") and request.url.path != "/plain" else None
    action, status, body = await asyncio.to_thread(work, run, await file.read() if file else "")
    request.state.action = action
    match action:
        case "throw":
            raise HTTPException(status)
        case "break-stream":
            return StreamingResponse(broken_stream(body), status)
        case "json":
            response.status_code = status
            response.set_cookie("a", "1")
            return {"price": "5 €"}
        case "empty":
            response.status_code = status
            return None
        case "redirect":
            return RedirectResponse("/payments/7", status)
        case "stream":
            return with_headers(StreamingResponse(iter([body, body]), status))
        case "file":
            return FileResponse(__file__, filename="receipt.txt")
        case "unusual-headers":
            untyped = Response(body, status)
            untyped.headers.append("Link", "</a>")
            untyped.headers.append("Link", "</b>")
            return untyped
        case "fail-later":
            tasks.add_task(send_mail)
        case "await-loss":
            await run.lease.wait_lost()
            await asyncio.sleep(0.01)  # a cancellation would arrive here
        case "add-task":
            tasks.add_task(lambda: call("task", committed=request.state.committed))
    return with_headers(Response(body, status))


def pay_in_thread(request: Request, response: Response, tasks: BackgroundTasks):
    return from_thread.run(pay, request, response, tasks, None)


app.post("/plain", dependencies=[Depends(transaction)])(pay)
for name, options in ROUTES.items():
    router = IdempotentRouter(locks, user=user_id, **options)
    router.post("/" + name)(pay_in_thread if name == "optional" else pay)
    app.include_router(router, dependencies=[Depends(transaction)])


def timeout(app):
    async def middleware(scope, receive, send):
        if b"x-timeout" not in dict(scope.get("headers", ())):
            return await app(scope, receive, send)
        task = asyncio.create_task(app(scope, receive, send))
        await asyncio.to_thread(call, "timeout")
        task.cancel()
        await Response("timed out", 408)(scope, receive, send)
        await asyncio.wait([task])

    return middleware


app.add_middleware(timeout)


@app.middleware("http")
async def add_request_id(request, call_next):
    response = await call_next(request)
    response.headers.setdefault("X-Request", request.headers.get("X-Request", ""))
    return response
