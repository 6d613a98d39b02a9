package server_test

import (
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/server"
	"github.com/holdfast-go/holdfast/store/memlock"
)

func Example() {
	s, err := server.New(memlock.New(), &server.Options{MaxTTL: time.Hour})
	if err != nil {
		log.Fatal(err)
	}
	defer s.Close()
	web := httptest.NewServer(s.Handler())
	defer web.Close()

	for range 2 {
		response, err := http.Post(web.URL+"/v1/acquire", "application/json", strings.NewReader(`{"name":"orders/42"}`))
		if err != nil {
			log.Fatal(err)
		}
		response.Body.Close()
		fmt.Println(response.Status)
	}
	// Output:
	// 200 OK
	// 423 Locked
}
