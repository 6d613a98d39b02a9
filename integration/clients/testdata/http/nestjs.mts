import * as nest from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { FileInterceptor } from "@nestjs/platform-express";
import type { Request, Response as ExpressResponse } from "express";
import { Client } from "holdfast-client";
import { idempotentInterceptor } from "holdfast-client/nestjs";
import { concatMap, delay, of, race } from "rxjs";
import { addRequestId, brokenStream, call, DIRECT_ACTIONS, failCommit, ROUTES, work } from "./work.mjs";

const locks = new Client();
const requestOf = (context: nest.ExecutionContext) => context.switchToHttp().getRequest<Request>();

const permission: nest.CanActivate = { canActivate: (context) => !requestOf(context).get("X-Revoked") };

const timeout: nest.NestInterceptor = {
  intercept(context, next) {
    if (!requestOf(context).get("X-Timeout")) return next.handle();
    const expiry = call("timeout").then(() => Promise.reject(new nest.RequestTimeoutException("timed out")));
    return race(next.handle(), expiry);
  },
};

const transaction: nest.NestInterceptor = {
  intercept(context, next) {
    const { locals } = requestOf(context).res!;
    return next.handle().pipe(concatMap(async (result) => (locals.action === "fail-commit" ? failCommit() : result)));
  },
};

function controller(name: string, ...adapters: nest.NestInterceptor[]) {
  @nest.Controller(name)
  class Payments {
    @nest.Post()
    @nest.UseGuards(permission)
    @nest.UseInterceptors(timeout, transaction, FileInterceptor("file"), ...adapters)
    async pay(@nest.Req() req: Request, @nest.Res({ passthrough: true }) res: ExpressResponse) {
      const { action, body } = await work(req, res);
      res.locals.action = action;
      if (action in DIRECT_ACTIONS) return void (await DIRECT_ACTIONS[action](res, body));
      if (action === "empty") return;
      if (action === "json" || action === "observable") {
        res.removeHeader("Content-Type");
        const result = { price: "5 €" };
        return action === "json" ? result : of(result).pipe(delay(1));
      }
      if (action === "fetch") return Response.json({ price: "5 €" }, { status: res.statusCode });
      if (action === "throw") throw new nest.HttpException("refused", res.statusCode);
      if (action === "break-stream") return new nest.StreamableFile(brokenStream(body));
      return new nest.StreamableFile(body);
    }
  }
  return Payments;
}

const controllers = [controller("plain")];
for (const [name, options] of Object.entries(ROUTES)) {
  controllers.push(controller(name, idempotentInterceptor(locks, { user: (req) => req.get("X-User"), ...options })));
}

@nest.Module({ controllers })
class AppModule {}

const app = await NestFactory.create(AppModule);
app.use(addRequestId);
await app.listen(process.env.PORT!, "127.0.0.1");
