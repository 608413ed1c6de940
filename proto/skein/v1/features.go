package skeinv1

// FeatureSweeps is said by coordinators that know sweeps, and by workers that hold a trial at its rung.
const FeatureSweeps = "sweeps"

// FeatureModels is said by coordinators that have a registry.
const FeatureModels = "models"

// FeatureCanaries is said by coordinators that know canaries.
const FeatureCanaries = "canaries"

// Features is what this build can do and older ones of the same protocol cannot.
func Features() []string {
	return []string{FeatureSweeps, FeatureServices, FeatureModels, FeatureCanaries}
}
