// Package auth implements users, permissions, passwords and login tokens.
//
// Each node stores a Document of grants, password hashes and shared keys. The Document is a
// state-based CRDT: Manager persists the local copy and Syncer merges in the copies of other nodes,
// so logins, permission checks and changes need no other node. Revocations win over concurrent
// grants: a grant never undoes a revocation that it had not observed.
package auth
