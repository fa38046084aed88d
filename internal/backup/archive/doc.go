// Package archive defines the format of the backup archive. It performs no I/O of its own; package
// store provides the storage backends.
//
// An archive is a set of write-once objects, each written by one node. An Object consists of an
// authenticated header and compressed, encrypted blocks of items. Log objects (LogHeader) hold
// segments, each with the items that changed between two segment boundaries. A boundary is the last
// hybrid logical clock (HLC) timestamp of a second. A pack is a log object that merges consecutive
// log objects, its originals. Full backups (FullBackupHeader) hold snapshots of token ranges.
// Cluster metadata and notes are objects without blocks, and are therefore not encrypted.
//
// A BlockWriter compresses items into blocks, Key.Seal encrypts an object, and Key.Open reads it.
package archive
