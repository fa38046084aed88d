// Package integration tests clusters of real nodes through internal/testcluster. File names begin with the
// subject, such as kv, repair, topology or backup. The hooks files reach inside a node, for states that a
// test cannot produce or observe through an API.
package integration
