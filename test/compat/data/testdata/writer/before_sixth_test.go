//go:build release_3473b90 || release_29c39ac || release_4c0d286 || release_dbc9d3c5 || release_eec294f3

package writer

import "github.com/starling-db/starling/causal"

// This file replaces sixth_test.go in the first five releases.

func marksText(causal.State) string       { return "" }
func (*writer) limitBuckets()             {}
func (*writer) markExpendable()           {}
func (*writer) retryWrites(bucket string) {}
func (*writer) awaitAbsence()             {}
