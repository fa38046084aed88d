// This file is added to package internal/runtime/maps. Addresses differ between runs, so they must not
// decide the order of a map, such as the children of a context.

package maps

import (
	"internal/abi"
	"unsafe"
)

// replayHash gives all keys that hold an address the same hash. Their order then depends only on the order
// of insertions and deletions, and a lookup takes linear time.
func replayHash(typ *abi.MapType, key unsafe.Pointer, seed uintptr) uintptr {
	hash := typ.Hasher(key, seed) // panics if the key is not comparable
	if holdsAddress(typ.Key, key) {
		return seed
	}
	return hash
}

func holdsAddress(t *abi.Type, p unsafe.Pointer) bool {
	if !t.Pointers() {
		return false
	}
	switch t.Kind() {
	case abi.String:
		return false
	case abi.Interface:
		e := (*abi.EmptyInterface)(p)
		if e.Type == nil {
			return false
		}
		dynamic := e.Type
		if len((*abi.InterfaceType)(unsafe.Pointer(t)).Methods) > 0 {
			dynamic = (*abi.NonEmptyInterface)(p).ITab.Type
		}
		return dynamic.IsDirectIface() || holdsAddress(dynamic, e.Data)
	case abi.Struct:
		for _, f := range t.StructType().Fields {
			if holdsAddress(f.Typ, unsafe.Add(p, f.Offset)) {
				return true
			}
		}
		return false
	}
	return true
}
