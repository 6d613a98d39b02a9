// Starts the routes and the jobs in clients/node/README.md.

import { app } from "./app.mjs";
import "./jobs.mjs";

app.listen(process.env.PORT);
