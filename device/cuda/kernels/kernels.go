// Package kernels has the compiled kernels of device/cuda. Their sources are beside them; make kernels compiles them.
package kernels

import (
	"embed"
	"fmt"
)

// Revision is part of the numeric class. It rises when a kernel's change gives other bits.
const Revision = 3

//go:embed *.fatbin
var files embed.FS

// Images returns the compiled files.
func Images() [][]byte {
	entries, err := files.ReadDir(".")
	if err != nil {
		panic(fmt.Sprintf("kernels: %v", err))
	}
	var all [][]byte
	for _, e := range entries {
		image, err := files.ReadFile(e.Name())
		if err != nil {
			panic(fmt.Sprintf("kernels: %v", err))
		}
		all = append(all, image)
	}
	return all
}
