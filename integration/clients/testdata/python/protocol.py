"""The parts of the driver protocol (see ../../README.md) that both Python drivers use."""

import json
import ssl
import sys

import holdfast

RUN_ENDINGS = ("return", "return_unencodable", "throw")


class WorkError(Exception):
    pass


ERROR_KINDS = {
    holdfast.HeldError: "held",
    holdfast.LostError: "lost",
    holdfast.UnavailableError: "unavailable",
    holdfast.ConflictError: "conflict",
    holdfast.HoldfastError: "rejected",
    holdfast.NoEffectError: "thrown",
    WorkError: "thrown",
    KeyboardInterrupt: "canceled",
    TimeoutError: "canceled",
}
ERRORS = tuple(ERROR_KINDS)


def read():
    """Return the next command's name, and its fields as keyword arguments."""
    command = json.loads(sys.stdin.buffer.readline() or sys.exit())
    args = {key.removesuffix("_ms"): value / 1000 if key.endswith("_ms") else value for key, value in command.items()}
    if "ca_file" in args:
        args["ssl"] = ssl.create_default_context(cafile=args.pop("ca_file"))
    if "cert_file" in args:
        args["ssl"].load_cert_chain(args.pop("cert_file"), args.pop("key_file"))
    return args.pop("op"), args


def write(**reply):
    print(json.dumps(reply), flush=True)


def write_error(error):
    write(error=ERROR_KINDS[type(error)], message=str(error), **vars(error))


def end_run(op, args):
    if op == "throw":
        raise holdfast.NoEffectError if args.get("no_effect") else WorkError
    return args["result"] if op == "return" else object()
