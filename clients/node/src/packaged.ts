// Finds the package of holdfastd for this platform. In the build for bundlers, esm/packaged.js replaces this module.

/** Returns where this platform's package expects its program. A bundler moves the code, but not the program. */
export function packagedPath(): string | undefined {
  try {
    // The name is computed so that esbuild and others do not bundle index.js, whose result depends on its directory.
    // Without the file's name, webpack would try to parse every file in the package, and fail the build.
    return require(`@holdfast-go/holdfastd-${process.platform}-${process.arch}/index.js`);
  } catch {
    return undefined; // the package is optional
  }
}

/**
 * Is never called. It shows the packages to tools that trace a server's files, such as @vercel/nft in Next.js, which
 * follow only literal names. They copy the package that is installed, and find its program through index.js.
 */
export function declarePackagesForTracing(): void {
  try {
    require.resolve("@holdfast-go/holdfastd-darwin-arm64/index.js");
    require.resolve("@holdfast-go/holdfastd-darwin-x64/index.js");
    require.resolve("@holdfast-go/holdfastd-linux-arm64/index.js");
    require.resolve("@holdfast-go/holdfastd-linux-x64/index.js");
    require.resolve("@holdfast-go/holdfastd-win32-x64/index.js");
  } catch {
    // Outside "try", an absent package would fail a bundler's build.
  }
}
