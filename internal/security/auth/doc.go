// Package auth implements users, permissions, passwords and login tokens.
//
// Each node stores a Document of grants, password hashes and shared keys. The Document is a
// state-based CRDT: Manager persists the local copy, and Syncer merges in the copies of other
// nodes. A node can therefore handle logins, permission checks and updates without contacting other
// nodes. If a grant and a revocation are concurrent, the revocation wins.
package auth
