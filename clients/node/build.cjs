// Compiles the client into dist: as CommonJS for Node.js, and as ES modules for bundlers.

const { execFileSync } = require("node:child_process");
const { cpSync, rmSync } = require("node:fs");

process.chdir(__dirname);
rmSync("dist", { recursive: true, force: true }); // or the program from prepare.cjs could outlive its client
for (const project of ["tsconfig.json", "tsconfig.esm.json"]) {
  execFileSync(process.execPath, ["node_modules/typescript/bin/tsc", "-p", project], { stdio: ["ignore", 2, 2] });
}
cpSync("esm", "dist/esm", { recursive: true });
