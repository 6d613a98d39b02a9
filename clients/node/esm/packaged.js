// The version of src/packaged.ts for an ES module, which has no `require`. The build copies it to dist/esm.

import { existsSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join } from "node:path";

export function packagedPath(name) {
  const load = createRequire(import.meta.url ?? __filename); // a bundler may have converted this module to CommonJS
  const platform = `${process.platform}-${process.arch}`;
  return (
    attempt(() => load(`@holdfast-go/cli-${platform}/index.js`)) ??
    attempt(() => {
      const bin = join(dirname(load.resolve("holdfast-client")), "bin");
      return existsSync(join(bin, platform)) ? join(bin, name) : undefined;
    })
  );
}

// Either package may be missing beside a bundle.
function attempt(find) {
  try {
    return find();
  } catch {
    return undefined;
  }
}
