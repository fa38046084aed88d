// Package bulkcmd implements starling import and starling export.
//
// An import reads rows with package rows, shards them across workers by key, and writes them in
// batches. An export writes the pages of a scan. Both periodically save a checkpoint to a state
// file, so that an interrupted run can resume. A checkpoint never covers work that is not yet
// durable.
package bulkcmd
