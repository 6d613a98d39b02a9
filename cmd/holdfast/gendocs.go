//go:build gendocs

package main

import "github.com/holdfast-go/holdfast/cmd/internal/gendocs"

func init() { gendocs.Main(new(app).rootCommand()) }
