// Package securitycmd implements the commands that manage identities and permissions: cert, user,
// login and logout. The cert subcommands work on local files, without a cluster.
package securitycmd
