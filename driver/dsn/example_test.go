package dsn_test

import (
	"fmt"

	"github.com/holdfast-go/holdfast/driver/dsn"
)

func ExampleParse() {
	u := dsn.Parse("mystore://a,b:7001?timeout=5&mdoe=fast", "7000", "mystore")
	fmt.Println(u.Hosts, u.Duration("timeout", 0), u.Enum("mode", "safe", "fast"))
	fmt.Println(u.Err())
	// Output:
	// [a:7000 b:7001] 5s safe
	// invalid URL: unknown parameter "mdoe"
}
