// Package base groups the helpers for goroutines, memory, retries and assertions. A package belongs here if
// it knows nothing about Starling's data or protocols, so that every layer can import it.
package base
