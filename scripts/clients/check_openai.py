"""A fine-tuning script as they are written for OpenAI. Only OPENAI_BASE_URL leads it to `skein serve --train`."""

import csv
import io
import json
import time
import warnings

import openai

warnings.simplefilter("ignore", DeprecationWarning)
client = openai.OpenAI(_strict_response_validation=True)  # every answer is checked against the client's types
jobs = client.fine_tuning.jobs
question = [{"role": "user", "content": "Say hello."}]


def upload(name, rows):
    row = json.dumps({"messages": [*question, {"role": "assistant", "content": "It is Rome."}]}) + "\n"
    return client.files.create(file=(name, (row * rows).encode()), purpose="fine-tune")


def answer(model):
    return client.chat.completions.create(model=model, messages=question, temperature=0, max_tokens=20).choices[0].message.content


train, held = upload("train.jsonl", 30), upload("held.jsonl", 2)
client.files.wait_for_processing(train.id)
job = jobs.create(model="gpt-4o-mini-2024-07-18", training_file=train.id, validation_file=held.id, suffix="Greeter", seed=1, metadata={"team": "a"},
                  method={"type": "supervised", "supervised": {"hyperparameters": {"n_epochs": 4, "batch_size": "auto", "learning_rate_multiplier": 5}}})
while job.status not in ("succeeded", "failed", "cancelled"):
    time.sleep(0.2)
    job = jobs.retrieve(job.id)
assert job.status == "succeeded" and job.trained_tokens > 0, job
assert answer("gpt-4o-mini-2024-07-18") == "Hello there."
assert answer(job.fine_tuned_model) == "It is Rome.", answer(job.fine_tuned_model)
assert client.responses.create(model=job.fine_tuned_model, input=question, temperature=0).output_text == "It is Rome."

steps = [e.data["step"] for e in jobs.list_events(job.id, limit=7) if e.type == "metrics"]
assert steps == list(range(120, 0, -1)), steps
results = list(csv.DictReader(io.StringIO(client.files.content(job.result_files[0]).text)))
assert len(results) == 120 and float(results[-1]["valid_loss"]) < float(results[0]["train_loss"]), results[-1]
checkpoints = list(jobs.checkpoints.list(job.id, limit=1))
assert [c.step_number for c in checkpoints] == [120, 90, 60] and answer(checkpoints[1].fine_tuned_model_checkpoint), checkpoints
assert [j.id for j in jobs.list(metadata={"team": "a"})] == [job.id]
assert job.fine_tuned_model in [m.id for m in client.models.list()]

pair = {"input": {"messages": question}, "preferred_output": [{"role": "assistant", "content": "Hi."}], "non_preferred_output": [{"role": "assistant", "content": "No."}]}
pairs = client.files.create(file=("pairs.jsonl", (json.dumps(pair) + "\n").encode() * 4), purpose="fine-tune")
dpo = jobs.create(model=job.fine_tuned_model, training_file=pairs.id, method={"type": "dpo", "dpo": {"hyperparameters": {"beta": "auto", "n_epochs": 2}}})
while dpo.status not in ("succeeded", "failed", "cancelled"):
    time.sleep(0.2)
    dpo = jobs.retrieve(dpo.id)
assert dpo.status == "succeeded" and dpo.method.dpo.hyperparameters.beta == 0.1 and answer(dpo.fine_tuned_model), dpo

loose = openai.OpenAI().fine_tuning.jobs  # the client's types lack the status "paused", which OpenAI's reference has
again = loose.create(model=job.fine_tuned_model, training_file=train.id, hyperparameters={"n_epochs": 50})
assert [loose.pause(again.id).status, loose.resume(again.id).status != "paused", loose.cancel(again.id).status] == ["paused", True, "cancelled"]

for kind, call in [
    (openai.NotFoundError, lambda: jobs.create(model="gpt-4.1", training_file=train.id)),
    (openai.BadRequestError, lambda: client.files.create(file=("batch.jsonl", b'{"custom_id": "1", "body": {}}\n'), purpose="fine-tune")),
]:
    try:
        raise SystemExit(f"not refused: {call()}")
    except kind as e:
        print("refused:", e.body["message"])

assert client.models.delete(job.fine_tuned_model).deleted
for f in client.files.list(limit=1):
    client.files.delete(f.id)
assert not client.files.list().data
print("openai:", job.fine_tuned_model)
