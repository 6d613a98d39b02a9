package helper

import "os"

func stdio() (in, out *os.File) { return os.Stdin, os.Stdout }
