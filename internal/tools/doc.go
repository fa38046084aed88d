// Package tools groups the code that the CLI, the console, the HTTP API and the tests share. A package
// belongs here if it works on a cluster from the outside, through the Go client or through child processes.
package tools
