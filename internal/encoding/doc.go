// Package encoding groups the helpers that parse, check and quote bytes and text. A package belongs here if
// it handles a general syntax, such as JSON or shell words. The format of a record belongs with its owner.
package encoding
