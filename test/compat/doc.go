// Package compat tests this tree against its earlier releases. Programs that use a release keep working
// with every later one, its data directories and archives open, and its nodes can be upgraded one by one.
//
// A release is a commit of this repository, which package release extracts from the history. The tests
// here run its server and commands beside those of this tree, and build the commands load and linearload
// with its client library. Package data opens its data directories and archives, and package surface
// compares names, types and numbers; neither needs to build a release.
//
// Each release wrote the files in its directory of testdata. The flag -rewrite regenerates them with that
// release, never with this tree. Use it when a test is extended, not to silence a failure.
package compat
