package sweep

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skein-ml/skein/jobspec"
)

// neutralLossKeys are the keys of train.loss that change how a job learns, and not what its held-out loss measures.
var neutralLossKeys = []string{"group", "variant", "normalize", "scaleRewards", "maskCut", "redraws", "reward.timeout"}

// changesScale tells whether trials that differ in a key measure different losses.
func changesScale(k jobspec.SweepKey) bool {
	name, ok := strings.CutPrefix(k.Path, "train.loss.")
	return ok && !slices.Contains(neutralLossKeys, name)
}

// sameScale tells whether two trials measure the same loss.
func sameScale(spec *jobspec.Sweep, a, b Row) bool {
	return !slices.ContainsFunc(spec.Keys, func(k jobspec.SweepKey) bool { return changesScale(k) && a.Values[k.Path] != b.Values[k.Path] })
}

// scaleWarning says that a sweep ranks losses that are not comparable; "" if they are.
func scaleWarning(spec *jobspec.Sweep) string {
	var paths []string
	for _, k := range spec.Keys {
		if changesScale(k) {
			paths = append(paths, k.Path)
		}
	}
	if len(paths) == 0 {
		return ""
	}
	return fmt.Sprintf("trials with another %s measure another loss, and are ranked by it all the same, so the winner need not be the best model; "+
		"sweep without halving, export the trials, and compare their answers with skein compare", strings.Join(paths, " or "))
}
