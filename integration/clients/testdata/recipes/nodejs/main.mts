// The application around the recipe for NestJS in docs/guides/nodejs.md.

import { Module } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { Client } from "holdfast-client";
import { PaymentsModule } from "./payments.module.js";

// NestJS shuts this down after the module that imports it, so the client should be closed by then.
@Module({})
class LastModule {
  async onApplicationShutdown() {
    await locks.inspect("any").catch(console.log);
  }
}

const app = await NestFactory.create({ module: PaymentsModule, imports: [LastModule] });
const locks = app.get(Client);
app.enableShutdownHooks();
await app.listen(process.env.PORT!, "127.0.0.1");
