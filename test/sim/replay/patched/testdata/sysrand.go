// This file is added to package crypto/internal/sysrand.

package sysrand

import _ "unsafe" // for go:linkname

//go:linkname replayRead runtime.replayRead
//go:noescape
func replayRead(b []byte) bool
