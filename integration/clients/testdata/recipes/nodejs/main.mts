// The application around the recipe in clients/node/nestjs.md.

import { NestFactory } from "@nestjs/core";
import { PaymentsModule } from "./payments.module.js";

// The end-to-end tests of a new NestJS project create and close an application for each case.
const earlier = await NestFactory.create(PaymentsModule);
await earlier.init();
await earlier.close();

const app = await NestFactory.create(PaymentsModule);
await app.listen(process.env.PORT!, "127.0.0.1");
