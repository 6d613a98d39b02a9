//go:build linux && integration

package main

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A section is one kind of measurement.
type section struct {
	name     string
	stores   []*store
	clients  []int
	durable  bool                // servers flush every write to disk
	isolated bool                // each cell gets a new server, which has no locks or waiters left to expire
	repeated bool                // the libraries alternate for several samples
	parallel bool                // the cells are mostly idle and can run at the same time
	accepts  func(*library) bool // nil accepts every library
	measure  func(*job, *store, *library) (sample, error)
	apps     *appWorkload // set instead of measure if the clients are in other languages
	features *featureSite // set instead of measure if the stores are interfaces; see featuresSection
}

var queueingStores = []*store{&redis, &redlock, &daemon, &etcd, &zookeeper, &postgres, &mysql, &mariadb}

var sections = []*section{
	{
		name: "handoff", measure: measureHandoff, clients: []int{2, 16, 128}, durable: true,
		stores: []*store{&redis, &redlock, &daemon, &etcd, &zookeeper, &hazelcast, &postgres, &mysql, &mariadb},
	},
	{
		name: "latency", measure: measureLatency, clients: []int{16, 128},
		stores: queueingStores, accepts: supportsCrowds, // the same rows as in the crowd section
	},
	{
		name: "crowd", measure: measureCrowd, clients: []int{smallCrowd, largeCrowd}, isolated: true,
		stores: queueingStores, accepts: supportsCrowds,
	},
	{name: "commit", measure: measureCommits, clients: []int{24}, stores: []*store{&replicatedPostgres}},
	{name: "flush", measure: measureService, clients: []int{1}, repeated: true, stores: []*store{&slowDiskPostgres}},
	{
		name: "service", measure: measureService, clients: []int{1, 64}, repeated: true,
		stores: []*store{&redisService, &embeddedService, &etcdService},
	},
	{
		name: "loopback", measure: measureLoopback, clients: []int{1, 16, 64, oneLockGoroutines}, repeated: true,
		stores: []*store{&redis, &daemon, &etcd, &zookeeper, &postgres, &files},
	},
	{
		name: "remote", measure: measureLoopback, clients: []int{1, 16, 64}, repeated: true,
		stores: []*store{behindRelay(&redis, usualLink), behindRelay(&postgres, usualLink), behindRelay(&mysql, usualLink)},
	},
	{
		name: "after-contention", measure: measureLoopback, clients: []int{64}, repeated: true,
		stores: []*store{afterContention(&redis, redisURL), afterContention(&postgres, postgresURL)},
	},
	{
		name: "sets-contended", measure: measureContendedSets, clients: []int{4, 16}, repeated: true,
		stores: []*store{setsOn(&redis, redisURL), setsOn(&postgres, postgresURL), setsOn(&mysql, mysqlURL)},
	},
	{
		name: "held", measure: measureHeld, clients: []int{1}, isolated: true,
		stores:  []*store{&redis, &etcd, &postgres},
		accepts: func(l *library) bool { return l.renewsLeases },
	},
	{name: "election", measure: measureElection, clients: []int{3}, parallel: true, stores: []*store{&kubernetes}},
	{
		name: "once", measure: measureRuns, clients: []int{1},
		stores: []*store{
			distant(&redis, redisURL, "", slowLink), distant(&postgres, postgresURL, smallPool, slowLink),
			distant(&mysql, mysqlURL, smallPool, slowLink), distant(&mariadb, mysqlURL, smallPool, slowLink),
		},
	},
	{
		name: "once-guess", measure: measureGuesses, clients: []int{1}, repeated: true,
		stores:  []*store{distant(&redis, redisURL, "", usualLink), distant(&postgres, postgresURL, smallPool, usualLink)},
		accepts: func(l *library) bool { return l.name == holdfastName }, // a daemon makes no guess
	},
	{
		name: "once-crowd", measure: measureRuns, clients: []int{16, 256, 1024},
		stores: []*store{
			distant(&postgres, postgresURL, smallPool, crowdLink), distant(&mysql, mysqlURL, smallPool, crowdLink),
		},
	},
	{name: "apps", apps: &appWorkload{}, clients: []int{1, 16}, stores: languages, accepts: hasDefaultWait},
	{
		name: "apps-remote", apps: &appWorkload{roundTrip: time.Millisecond}, clients: []int{1, 16},
		stores: languages, accepts: hasDefaultWait,
	},
	{
		name: setsSection, apps: &appWorkload{sets: true, roundTrip: usualLink}, clients: []int{10, 100},
		stores: setLanguages, accepts: func(l *library) bool { return l.app.sets },
	},
	{name: "apps-contended", apps: &appWorkload{contended: true}, clients: []int{4}, stores: languages},
	{
		name: "apps-once", apps: &appWorkload{postgres: true, roundTrip: crowdLink}, clients: []int{16},
		stores: []*store{nodeRuns},
	},
	{
		name: "files", measure: measureLoopback, clients: []int{1}, durable: true, repeated: true,
		stores: []*store{&files},
	},
	{
		name: "files-crowd", measure: measureFileCrowd, clients: []int{fileCrowd}, durable: true, repeated: true,
		stores: []*store{&files},
	},
	{name: "files-apps", apps: &appWorkload{files: true}, clients: []int{1}, stores: fileLanguages},
	{
		name: "files-contended", apps: &appWorkload{files: true, contended: true}, clients: []int{fileContenders},
		stores: fileLanguages,
	},
	featureSection(featuresSection, &featureSite{&redis, redisURL, 0}),
	featureSection(featuresSection+"-redis", &featureSite{&redis, redisURL, usualLink}),
	featureSection(featuresSection+"-postgres", &featureSite{&postgres, postgresURL, usualLink}),
	featureSection(featuresSection+"-mysql", &featureSite{&mysql, mysqlURL, usualLink}),
}

func sectionNames() []string {
	var names []string
	for _, s := range sections {
		names = append(names, s.name)
	}
	return names
}

// A cellID names one measurement.
type cellID struct {
	Section, Store, Library string
	Clients                 int
}

func (id cellID) isHoldfast() bool { return strings.HasPrefix(id.Library, holdfastName) }

func (id cellID) String() string {
	return fmt.Sprintf("%s %s %s %d", id.Section, id.Store, id.Library, id.Clients)
}

// A group is the cells that share a running server.
type group struct {
	section *section
	store   *store
	cells   []cellID
}

// split returns a group for each cell if the section is isolated, and otherwise g itself.
func (g group) split() []group {
	if !g.section.isolated {
		return []group{g}
	}
	var groups []group
	for _, id := range g.cells {
		groups = append(groups, group{g.section, g.store, []cellID{id}})
	}
	return groups
}

// allGroups returns every cell, in the order of measurement.
func allGroups() []group {
	var groups []group
	for _, sec := range sections {
		for _, s := range sec.stores {
			g := group{section: sec, store: s}
			for _, n := range sec.clients {
				for _, l := range s.libraries {
					if sec.accepts == nil || sec.accepts(l) {
						g.cells = append(g.cells, cellID{sec.name, s.name, l.name, n})
					}
				}
			}
			groups = append(groups, g.split()...)
		}
	}
	return groups
}

// plan returns the cells that pass all filters.
func plan(o *options) ([]group, error) {
	groups := allGroups()
	for _, f := range []struct {
		flag  string
		names filter
		field func(cellID) string
	}{
		{"section", o.sections, func(id cellID) string { return id.Section }},
		{"store", o.stores, func(id cellID) string { return id.Store }},
		{"library", o.libraries, func(id cellID) string { return id.Library }},
		{"clients", o.clients, func(id cellID) string { return strconv.Itoa(id.Clients) }},
	} {
		var known []string
		for i, g := range groups {
			for _, id := range g.cells {
				known = append(known, strings.ToLower(f.field(id)))
			}
			groups[i].cells = slices.DeleteFunc(g.cells, func(id cellID) bool { return !f.names.includes(f.field(id)) })
		}
		slices.Sort(known)
		for _, name := range f.names {
			if !slices.Contains(known, name) {
				return nil, fmt.Errorf("invalid -%s %q: expected %s", f.flag, name, strings.Join(slices.Compact(known), ", "))
			}
		}
	}
	return slices.DeleteFunc(groups, func(g group) bool { return len(g.cells) == 0 }), nil
}

// lookUp returns the definitions that id refers to.
func lookUp(id cellID) (*section, *store, *library, error) {
	for _, g := range allGroups() {
		if slices.Contains(g.cells, id) {
			i := slices.IndexFunc(g.store.libraries, func(l *library) bool { return l.name == id.Library })
			return g.section, g.store, g.store.libraries[i], nil
		}
	}
	return nil, nil, nil, errors.New("unknown cell: " + id.String())
}
