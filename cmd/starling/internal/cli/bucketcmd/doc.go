// Package bucketcmd implements starling bucket and starling index, which manage buckets and their
// secondary indexes.
package bucketcmd
