package worker

// watchLoss names a training that diverges, at the step by which it has.
func (r *run) watchLoss() {
	c := &r.evalHistory.climb
	if r.store.Climb(c); c.Step == 0 || c.Step != r.tr.StepsDone() || r.mute || r.rollouts != nil {
		return
	}
	rate := r.Spec.Job.Train.Optimizer.LearningRate
	r.Note("the training diverges: %v; the likely cause is the learning rate, so stop and try a lower one than %g, such as --set train.optimizer.learningRate=%.2g",
		c, rate, rate/10)
}
