package fence_test

import (
	"database/sql"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/fence"
	"github.com/holdfast-go/holdfast/sqlrow"
)

var (
	db    *sql.DB
	lease *holdfast.Lease
)

func ExampleCheck() {
	ctx := lease.Context()
	err := sqlrow.Tx(ctx, db, nil, func(tx *sql.Tx) error {
		if err := fence.Check(ctx, sqlrow.Postgres(tx), lease.Name(), lease.Token()); err != nil {
			return err
		}
		_, err := tx.ExecContext(ctx, "UPDATE items SET stock = 41 WHERE id = 7")
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
}

func ExampleHandler() {
	items := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	handler := fence.Handler(items, func(r *http.Request) string { return r.URL.Path })

	for _, token := range []string{"34", "33"} {
		r, w := httptest.NewRequest(http.MethodPut, "/items/7", nil), httptest.NewRecorder()
		r.Header.Set(fence.Header, token)
		handler.ServeHTTP(w, r)
		fmt.Println(token, http.StatusText(w.Code))
	}
	// Output:
	// 34 No Content
	// 33 Precondition Failed
}
