//go:build dependencies

package frameworks

// No build has this file's tag. Its imports keep the frameworks in go.mod, because "go mod tidy" ignores testdata.
// Choose versions that raise no dependency of a released module: "go list -e -m all" shows those of the workspace.
import (
	_ "github.com/gin-contrib/gzip"
	_ "github.com/gin-gonic/gin"
	_ "github.com/labstack/echo/v4/middleware"
	_ "github.com/labstack/echo/v5/middleware"
)
