module github.com/holdfast-go/holdfast

go 1.27.0
