package anystore

import "testing"

func TestRedact(t *testing.T) {
	for url, want := range map[string]string{
		"redis://user:secret@host/0":             "redis://host/0",
		"jdbc:postgresql://host?password=secret": "jdbc:postgresql://host",
		"postgres://host/db?password=a@secret":   "postgres",
		"postgres://user:secret?@host":           "postgres",
		"mongodb://u:secret@h/?appName=@u@":      "mongodb",
		"host=db password=secret://":             "postgres",
		"redis://host:6379,password=secret":      "redis",
		`file://C:\locks`:                        `file://C:\locks`,
		"redis://user:1secret":                   "redis",
		"mysql://host/db;password=secret":        "mysql",
		"user:secret://x@tcp(db)/shop":           "mysql",
		"etcd://u:secret@a:1,[::1]:2/app":        "etcd://a:1,[::1]:2/app",
	} {
		if got := Redact(url); got != want {
			t.Errorf("Redact(%q) = %q, want %q", url, got, want)
		}
	}
}
