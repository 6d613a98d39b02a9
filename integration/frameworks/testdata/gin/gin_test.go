package main

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/gin-contrib/gzip"
	"github.com/gin-gonic/gin"

	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/integration/frameworks/testdata/compare"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/once"
)

func init() { gin.SetMode(gin.ReleaseMode) }

var errDeclined = errors.New("declined")

func authenticate(c *gin.Context) { c.Set("user", c.GetHeader("X-User")) }

func recipe(runner *once.Runner) gin.HandlerFunc {
	return idempotent(runner, func(c *gin.Context) string { return c.GetString("user") })
}

// answerErrors is the usual middleware for c.Error.
func answerErrors(c *gin.Context) {
	c.Next()
	if len(c.Errors) > 0 && !c.Writer.Written() {
		c.JSON(402, gin.H{"message": c.Errors.Last().Error()})
	}
}

// newApp returns an application with Holdfast's middleware from protect, and with answerErrors on the given side.
func newApp(protect func(*once.Runner) gin.HandlerFunc, errorSide compare.Side) compare.App {
	return func(config compare.Config) http.Handler {
		router := gin.New()
		install := func(side compare.Side) {
			if config.Gzip == side {
				router.Use(gzip.Gzip(gzip.DefaultCompression))
			}
			if config.Recovery == side {
				router.Use(gin.RecoveryWithWriter(io.Discard))
			}
			if errorSide == side {
				router.Use(answerErrors)
			}
		}
		install(compare.Outside)
		router.Use(authenticate)
		if config.Runner != nil {
			router.Use(protect(config.Runner))
		}
		install(compare.Inside)

		work := func(c *gin.Context) { config.Work(c.Request.Context()) }
		succeed := func(c *gin.Context) {
			c.Header("Location", "/payments/7")
			c.JSON(201, gin.H{"message": "paid"})
		}
		router.GET("/success", work, succeed)
		router.POST("/success", work, succeed)
		router.POST("/no-content", work, func(c *gin.Context) { c.Status(204) })
		router.POST("/ok", work, func(c *gin.Context) { c.Status(200) })
		router.POST("/silent", work)
		router.POST("/redirect", work, func(c *gin.Context) { c.Redirect(303, "/payments/7") })
		router.POST("/aborted", work, func(c *gin.Context) { c.AbortWithStatus(402) }, succeed)
		router.POST("/error", work, func(c *gin.Context) { c.Error(errDeclined) })
		router.POST("/failure", work, func(c *gin.Context) { c.String(502, "down") })
		router.POST("/panic", work, func(*gin.Context) { panic("failed") })
		router.POST("/late-panic", work, succeed, func(*gin.Context) { panic("failed") })

		router.POST("/aborted-with-error", work, func(c *gin.Context) { c.AbortWithError(403, errDeclined) })
		router.POST("/error-after-status", work, func(c *gin.Context) {
			c.Status(201)
			c.Error(errDeclined)
		})
		return router
	}
}

func TestRecipe(t *testing.T) { compare.Recipe(t, newApp(recipe, compare.Inside)) }

func TestRoute(t *testing.T) {
	compare.Payments(t, func(runner *once.Runner, charge compare.Charge) http.Handler {
		router := gin.New()
		addPayments(router, runner, authenticate, charge)
		return router
	})
}

func TestGinContextHasTheRun(t *testing.T) {
	router := gin.New()
	runner := &once.Runner{Locks: storetest.NewClient(t, holdfasttest.New(), nil)}
	runs := 0
	router.POST("/", authenticate, recipe(runner), func(c *gin.Context) {
		derived, cancel := context.WithCancel(c)
		defer cancel()
		want := once.ProviderKey(c.Request.Context())
		for _, ctx := range []context.Context{c, c.Copy(), derived} {
			if key, count := once.ProviderKey(ctx), once.Interruptions(ctx); key != want || key == "" || count != runs {
				t.Errorf("a %T has the key %q and %d interruptions, want %q and %d", ctx, key, count, want, runs)
			}
		}
		runs++
		c.Status(502)
	})
	for range 2 {
		request := httptest.NewRequest("POST", "/", nil)
		request.Header.Set("X-User", "ann")
		request.Header.Set("Idempotency-Key", "k")
		router.ServeHTTP(httptest.NewRecorder(), request)
	}
	if runs != 2 {
		t.Errorf("the handler ran %d times, want 2", runs)
	}
}

func TestErrorMiddlewareOutsideRecipe(t *testing.T) {
	app := newApp(recipe, compare.Outside)
	compare.Unrecorded(t, app, "/error")
	compare.Unrecorded(t, app, "/error-after-status")
	compare.FirstResponse(t, app, "/aborted-with-error")
}

// Earlier middleware that fills in a missing response must see that a replay without a body is one.
func TestReplayCountsAsWritten(t *testing.T) {
	router := gin.New()
	router.Use(authenticate, func(c *gin.Context) {
		c.Next()
		if !c.Writer.Written() {
			c.JSON(200, gin.H{"ok": true})
		}
	})
	runner := &once.Runner{Locks: storetest.NewClient(t, holdfasttest.New(), nil)}
	router.POST("/", recipe(runner), func(c *gin.Context) { c.AbortWithStatus(402) })
	for _, attempt := range []string{"first request", "retry"} {
		request := httptest.NewRequest("POST", "/", nil)
		request.Header.Set("X-User", "ann")
		request.Header.Set("Idempotency-Key", "k")
		response := httptest.NewRecorder()
		router.ServeHTTP(response, request)
		if response.Code != 402 {
			t.Errorf("the %s got status %d, want 402", attempt, response.Code)
		}
	}
}

func TestErrorWithoutErrorMiddleware(t *testing.T) {
	compare.Unrecorded(t, newApp(recipe, compare.Absent), "/error-after-status")
}

// The obvious adapter leaves Gin's own writer in place, so that nothing is recorded.
func TestClosureAroundNext(t *testing.T) {
	closure := func(runner *once.Runner) gin.HandlerFunc {
		return func(c *gin.Context) {
			next := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { c.Next() })
			handler := once.Handler{Runner: runner, Next: next, SingleUser: true}
			handler.ServeHTTP(c.Writer, c.Request)
			c.Abort()
		}
	}
	for _, path := range []string{"/success", "/redirect", "/aborted", "/error"} {
		compare.Unrecorded(t, newApp(closure, compare.Inside), path)
	}
}
