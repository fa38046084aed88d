// Package outages runs every type of request beside a dead node and beside a slow one.
package outages
