// Package manynodes provides a fake cluster of any size for user interface tests. It mimics
// client.Client and exhibits every kind of problem that the interfaces display.
package manynodes
