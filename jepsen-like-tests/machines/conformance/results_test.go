// Writes the outcome of each test. Many workers append to one file, each line with one write.
package conformance

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/onsi/ginkgo/v2/types"
)

func nameOf(spec types.SpecReport) string {
	return strings.Join(strings.Fields(spec.FullText()), " ")
}

// record adds a line to results.tsv: the state, the seconds, the log of a test that did not pass, and the name.
func record(folder string, spec types.SpecReport) error {
	name, log := nameOf(spec), "-"
	if spec.State != types.SpecStatePassed {
		log = fmt.Sprintf("%.4x.log", sha256.Sum256([]byte(name)))
		if err := os.WriteFile(filepath.Join(folder, log), describeFailure(spec), 0o644); err != nil {
			return err
		}
	}
	file, err := os.OpenFile(filepath.Join(folder, "results.tsv"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(file, "%s\t%.0f\t%s\t%s\n", spec.State, spec.RunTime.Seconds(), log, name)
	return errors.Join(err, file.Close())
}

func describeFailure(spec types.SpecReport) []byte {
	failure := spec.Failure
	text := fmt.Appendf(nil, "%s\n%s\n%s %s\n\n", nameOf(spec), failure.Location, failure.Message, failure.ForwardedPanic)
	for _, step := range spec.SpecEvents.WithType(types.SpecEventByStart) {
		text = fmt.Appendf(text, "STEP %s %s\n", step.TimelineLocation.Time.Format("15:04:05.000"), step.Message)
	}
	return append(text, spec.CombinedOutput()...)
}
