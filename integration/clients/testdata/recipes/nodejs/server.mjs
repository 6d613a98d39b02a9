// Starts the routes and the jobs in clients/node/*.md.

import { app } from "./app.mjs";
import "./jobs.mjs";

app.listen(process.env.PORT);
