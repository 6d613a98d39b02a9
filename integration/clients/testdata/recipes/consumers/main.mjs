// The program around the Node.js recipe in docs/guides/consumers.md. See ../../../consumers_test.go.

import { handleEmail, handleShipping } from "./handlers.mjs";

const [kind, id] = process.argv.slice(2);
await (kind === "shipping" ? handleShipping : handleEmail)({ id });
process.stdout.write("acknowledged\n", () => process.exit()); // the pool would keep it running
