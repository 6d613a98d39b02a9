package format_test

import (
	"fmt"

	"github.com/holdfast-go/holdfast/internal/format"
)

func ExampleEscapeName() {
	fmt.Println(format.EscapeName("Orders/42", 250))
	// Output: %4frders%2f42
}
