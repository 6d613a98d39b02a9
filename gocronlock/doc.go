// Package gocronlock lets several gocron v2 schedulers share their jobs, so that each run happens on only one of them.
//
// With a [Locker], the schedulers compete for each run. With an [Elector], one scheduler runs every job until it stops.
// Both work on every store.
package gocronlock
