// The version of src/packaged.ts for an ES module, which has no `require`. The build copies it to dist/esm.

import { createRequire } from "node:module";

export function packagedPath() {
  try {
    const load = createRequire(import.meta.url ?? __filename); // a bundler may have converted this module to CommonJS
    return load(`@holdfast-go/holdfastd-${process.platform}-${process.arch}/index.js`);
  } catch {
    return undefined; // the package is optional
  }
}
