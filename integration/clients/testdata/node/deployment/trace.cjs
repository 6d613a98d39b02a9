// Copies the files that an application needs to a directory, with the tracer that Next.js and Vercel use.

const { cpSync } = require("node:fs");
const { join } = require("node:path");
const { nodeFileTrace } = require("@vercel/nft");

const [application, output] = process.argv.slice(2);
nodeFileTrace([application]).then(({ fileList }) => {
  for (const file of fileList) {
    cpSync(file, join(output, file));
  }
});
