//go:build !unix

package diagcmd

func ownedByOtherUser(string) (name string, other bool) { return "", false }
