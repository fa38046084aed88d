// Package manual tests the examples of the README, docs/start and docs/develop. The rules for
// examples are in docs/internals/testing.md.
package manual
