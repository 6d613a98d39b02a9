package escape_test

import (
	"fmt"

	"github.com/holdfast-go/holdfast/internal/driverkit/escape"
)

func ExampleName() {
	fmt.Println(escape.Name("Orders/42", 250))
	// Output: %4frders%2f42
}
