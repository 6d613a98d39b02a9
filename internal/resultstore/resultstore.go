// Package resultstore implements the result stores that belong to no single driver: the table that MySQL and PostgreSQL
// share, and the one in memory. Applications get them from package once.
package resultstore

// MaxSize is the size in bytes of the largest record in any result store.
const MaxSize = 8 << 20
