// Package data opens the data directories and archives that earlier releases wrote, and compares their
// contents with the listings that those releases made. testdata/README.md describes them.
package data
