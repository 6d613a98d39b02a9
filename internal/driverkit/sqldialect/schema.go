package sqldialect

import "context"

type schemaKey struct{}

// InSchema returns a context in which once.NewSQLStore uses the table in the given PostgreSQL schema, instead of
// following the search path. The pool must use the simple protocol, and have standard_conforming_strings on.
func InSchema(ctx context.Context, schema string) context.Context {
	return context.WithValue(ctx, schemaKey{}, schema)
}

// SchemaOf returns the schema from [InSchema], or "" if there is none.
func SchemaOf(ctx context.Context) string {
	schema, _ := ctx.Value(schemaKey{}).(string)
	return schema
}
