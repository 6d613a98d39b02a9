package main

import (
	"fmt"
	"log/slog"
	"os"

	"github.com/holdfast-go/holdfast/cmd/internal/redact"
)

// configureLog sets the format and level of the default logger, which writes to standard error.
func configureLog(format, levelName string) error {
	var level slog.Level
	if level.UnmarshalText([]byte(levelName)) != nil {
		return fmt.Errorf("invalid --log-level %q: expected debug, info, warn or error", levelName)
	}
	switch format {
	case "text":
		slog.SetLogLoggerLevel(level)
	case "json":
		opts := &slog.HandlerOptions{Level: level, ReplaceAttr: formatDuration}
		slog.SetDefault(slog.New(slog.NewJSONHandler(os.Stderr, opts)))
	default:
		return fmt.Errorf("invalid --log-format %q: expected text or json", format)
	}
	return nil
}

// formatDuration writes durations as in the flags. Package slog would write nanoseconds without a unit.
func formatDuration(_ []string, a slog.Attr) slog.Attr {
	if a.Value.Kind() == slog.KindDuration {
		return slog.String(a.Key, a.Value.Duration().String())
	}
	return a
}

// reportExit prints the error that ends the program, as JSON if the log is.
func reportExit(err error) {
	text := redact.Args(err.Error(), os.Args[1:])
	if _, isJSON := slog.Default().Handler().(*slog.JSONHandler); isJSON {
		slog.Error("exiting", "error", text)
		return
	}
	fmt.Fprintln(os.Stderr, "holdfastd:", text)
}
