// Before version 24, Node.js defines these symbols only in its main context. Test runners such as Jest load the package
// into another one. The values are those that Node.js uses.

for (const name of ["dispose", "asyncDispose"] as const) {
  if (!Symbol[name]) Object.defineProperty(Symbol, name, { value: Symbol.for(`nodejs.${name}`) });
}
