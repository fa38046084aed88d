// Package history tests the reads of an item's past on whole clusters, and measures their cost.
package history
