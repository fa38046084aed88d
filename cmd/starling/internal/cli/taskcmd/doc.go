// Package taskcmd implements starling task, which lists, shows, waits for and cancels long-running
// tasks such as repairs, rebalances and restores.
package taskcmd
