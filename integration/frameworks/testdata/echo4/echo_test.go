package main

import (
	"io"
	"net/http"
	"testing"

	"github.com/labstack/echo/v4"
	"github.com/labstack/echo/v4/middleware"

	"github.com/holdfast-go/holdfast/integration/frameworks/testdata/compare"
	"github.com/holdfast-go/holdfast/once"
)

func newEcho() *echo.Echo {
	e := echo.New()
	e.Logger.SetOutput(io.Discard)
	return e
}

func authenticate(next echo.HandlerFunc) echo.HandlerFunc {
	return func(c echo.Context) error {
		c.Set("user", c.Request().Header.Get("X-User"))
		return next(c)
	}
}

func recipe(runner *once.Runner) echo.MiddlewareFunc {
	return idempotent(runner, func(c echo.Context) string { return c.Get("user").(string) })
}

// newApp returns an application with Holdfast's middleware from protect.
func newApp(protect func(*once.Runner) echo.MiddlewareFunc) compare.App {
	return func(config compare.Config) http.Handler {
		e := newEcho()
		install := func(side compare.Side) {
			if config.Gzip == side {
				e.Use(middleware.Gzip())
			}
			if config.Recovery == side {
				e.Use(middleware.Recover())
			}
		}
		install(compare.Outside)
		e.Use(authenticate)
		if config.Runner != nil {
			e.Use(protect(config.Runner))
		}
		install(compare.Inside)

		work := func(next echo.HandlerFunc) echo.HandlerFunc {
			return func(c echo.Context) error {
				config.Work(c.Request().Context())
				return next(c)
			}
		}
		abort := func(echo.HandlerFunc) echo.HandlerFunc {
			return func(c echo.Context) error { return c.NoContent(402) }
		}
		succeed := func(c echo.Context) error {
			c.Response().Header().Set("Location", "/payments/7")
			return c.JSON(201, map[string]string{"message": "paid"})
		}
		e.GET("/success", succeed, work)
		e.POST("/success", succeed, work)
		e.POST("/no-content", func(c echo.Context) error { return c.NoContent(204) }, work)
		e.POST("/ok", func(c echo.Context) error { return c.NoContent(200) }, work)
		e.POST("/silent", func(echo.Context) error { return nil }, work)
		e.POST("/redirect", func(c echo.Context) error { return c.Redirect(303, "/payments/7") }, work)
		e.POST("/aborted", succeed, work, abort)
		e.POST("/error", func(echo.Context) error { return echo.NewHTTPError(402, "declined") }, work)
		e.POST("/failure", func(c echo.Context) error { return c.String(502, "down") }, work)
		e.POST("/panic", func(echo.Context) error { panic("failed") }, work)
		e.POST("/late-panic", func(c echo.Context) error {
			succeed(c)
			panic("failed")
		}, work)
		return e
	}
}

func TestRecipe(t *testing.T) { compare.Recipe(t, newApp(recipe)) }

func TestRoute(t *testing.T) {
	compare.Payments(t, func(runner *once.Runner, charge compare.Charge) http.Handler {
		e := newEcho()
		addPayments(e, runner, authenticate, charge)
		return e
	})
}

// With Echo's own adapter, an error is written after once.Handler has returned.
func TestWrapMiddleware(t *testing.T) {
	app := newApp(func(runner *once.Runner) echo.MiddlewareFunc {
		return echo.WrapMiddleware(func(next http.Handler) http.Handler {
			return &once.Handler{Runner: runner, Next: next, SingleUser: true}
		})
	})
	compare.Unrecorded(t, app, "/error")
	compare.FirstResponse(t, app, "/panic")
}
