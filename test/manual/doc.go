// Package manual tests the examples of the README, docs/start and docs/develop. The rules for
// examples are in README.md in this directory.
package manual
