package console

import "embed"

// consoleFiles has the console's templates, and below assets what browsers fetch.
//
//go:embed *.html zh.txt assets
var files embed.FS
