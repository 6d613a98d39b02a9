import signal

import protocol

import holdfast


class Driver:
    def serve(self):
        while True:
            op, args = protocol.read()
            if op in protocol.RUN_ENDINGS:
                return protocol.end_run(op, args)
            try:
                protocol.write(**getattr(self, op)(**args) or {})
            except protocol.ERRORS as error:
                protocol.write_error(error)

    def open(self, **options):
        self.client = holdfast.Client(**options)

    def acquire(self, cancel_after=0, **options):
        signal.setitimer(signal.ITIMER_REAL, cancel_after)
        self.lease = self.client.acquire(**options)
        return {"token": str(self.lease.token)}

    def check(self):
        self.lease.check()

    def await_loss(self):
        self.lease.wait_lost()

    def release(self):
        self.lease.release()

    def once(self, key, **options):
        def work(lease):
            self.lease = lease
            protocol.write(token=str(lease.token))
            return self.serve()

        return {"result": self.client.once(key, work, **options)}

    def forget(self, **options):
        self.client.forget(**options)


signal.signal(signal.SIGALRM, signal.default_int_handler)
Driver().serve()
