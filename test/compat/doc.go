// Package compat tests the current version (this source tree) against earlier releases. The data
// directories and archives of every release must remain readable. The programs of the latest release must
// keep working, and its nodes must support a rolling upgrade.
//
// A release is a commit of this repository, which package release extracts from the git history.
// The tests here run its server and CLI together with the current ones, and build the workload
// programs load and linearload with its client library. Package data opens its data directories and
// archives, and package surface checks its Go API, wire schema, metrics and settings; neither needs
// to build a release.
//
// Each release generated the golden files in its subdirectory of testdata. The flag -rewrite
// regenerates them with that release, never with this tree. Use it when a test is extended, not to
// silence a failure.
package compat
