// Package surface checks that the public interface stays backward compatible. It lists the client
// library's exported API, the wire messages, the metrics and the settings, and verifies that every
// entry of the previous release still exists unchanged, except those that deleted_test.go lists.
package surface
