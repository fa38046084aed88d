// Package manual tests the examples of the README and of the pages in docs. The rules for
// examples are in README.md in this directory.
package manual
