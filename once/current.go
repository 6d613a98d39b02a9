package once

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"reflect"

	"github.com/holdfast-go/holdfast/internal/oncerun"
)

// Interruptions returns how many earlier runs of the key began but recorded no outcome, as after an error, a crash or
// a lost lock. Each may have had its effect, or may still be running, so look for that effect before causing it again.
// A run that returned [ErrNoEffect] does not count. The count starts over if the key is forgotten, or if its record
// expires or is lost by the store.
//
// The key is that of the innermost [Do] or [Handler] that ctx comes from. For any other context, the result is 0.
func Interruptions(ctx context.Context) int {
	run, _ := runOf(ctx)
	return run.Interruptions
}

// ProviderKey returns an idempotency key to pass to another service, such as a payment provider, for which the run's
// own key may be too long. It is the first 32 lowercase hexadecimal digits of that key's SHA-256 digest, so it is the
// same in every retry. It does not depend on the client's prefix, so applications that share an account with the
// provider need their own names in their keys.
//
// The run is that of the innermost [Do] or [Handler] that ctx comes from. Gin's context counts as that of its request.
// For any other context, including that of a request that has passed through a Handler without a key, the result is "".
func ProviderKey(ctx context.Context) string {
	run, ok := runOf(ctx)
	if !ok {
		return ""
	}
	digest := sha256.Sum256([]byte(run.Key))
	return hex.EncodeToString(digest[:16])
}

// ginContextKey is gin.ContextKey, for which a *gin.Context returns itself.
const ginContextKey = "_gin-gonic/gin/contextkey"

// runOf returns the innermost run that ctx comes from.
func runOf(ctx context.Context) (oncerun.Info, bool) {
	if run, ok := oncerun.InfoOf(ctx); ok {
		return run, true
	}
	// Gin's context is a context.Context, but by default it hides the values of its request's.
	ginContext := reflect.Indirect(reflect.ValueOf(ctx.Value(ginContextKey)))
	if ginContext.Kind() != reflect.Struct {
		return oncerun.Info{}, false
	}
	request, _ := reflect.TypeAssert[*http.Request](ginContext.FieldByName("Request"))
	if request == nil {
		return oncerun.Info{}, false
	}
	return oncerun.InfoOf(request.Context())
}
