package main

import (
	"bufio"
	"fmt"
	"os"

	"sigs.k8s.io/yaml"
)

// writeGates writes the name and the newest default of each feature gate.
func writeGates(out *bufio.Writer, path string) {
	text, err := os.ReadFile(path)
	check(err)
	var gates []struct {
		Name           string
		VersionedSpecs []struct{ Default bool }
	}
	check(yaml.Unmarshal(text, &gates))
	for _, gate := range gates {
		fmt.Fprintln(out, word(gate.Name), gate.VersionedSpecs[len(gate.VersionedSpecs)-1].Default)
	}
}
