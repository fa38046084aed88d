// Package itemcmd implements the commands that read, write and locate items: get, set, put, delete,
// touch, number, txn, counter, element, map, query, scan, watch and ring. Their common flags are in
// requestFlags.
package itemcmd
