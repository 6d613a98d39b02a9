// Finds the program's package for this platform. In the build for bundlers, esm/packaged.js replaces this module.

import { existsSync } from "node:fs";
import { join } from "node:path";

/** Returns where this installation expects the program. A bundler moves the code, but not the program. */
export function packagedPath(name: string): string | undefined {
  try {
    // The name is computed so that esbuild and others do not bundle index.js, whose result depends on its directory.
    // Without the file's name, webpack would try to parse every file in the package, and fail the build.
    return require(`@holdfast-go/cli-${process.platform}-${process.arch}/index.js`);
  } catch {
    if (typeof __dirname !== "string") return undefined; // as in the sandbox of a test runner
    // A client from a checkout or a Git URL has its own; see prepare.cjs.
    const isForThisPlatform = existsSync(join(__dirname, "bin", `${process.platform}-${process.arch}`));
    return isForThisPlatform ? join(__dirname, "bin", name) : undefined;
  }
}

/**
 * Is never called. It shows the packages to tools that trace a server's files, such as @vercel/nft in Next.js, which
 * follow only literal names. They copy the package that is installed, and find its program through index.js.
 */
export function declarePackagesForTracing(): void {
  try {
    require.resolve("@holdfast-go/cli-darwin-arm64/index.js");
    require.resolve("@holdfast-go/cli-darwin-x64/index.js");
    require.resolve("@holdfast-go/cli-linux-arm64/index.js");
    require.resolve("@holdfast-go/cli-linux-x64/index.js");
    require.resolve("@holdfast-go/cli-win32-x64/index.js");
  } catch {
    // Outside "try", an absent package would fail a bundler's build.
  }
}
