"""litellm asks the server as OpenAI, as vLLM and as Anthropic, and starts a fine-tuning job."""

import json
import os
import warnings

import litellm

litellm.suppress_debug_info = True
warnings.filterwarnings("ignore", "Pydantic serializer")
url = os.environ["OPENAI_BASE_URL"]
hello = [{"role": "user", "content": "Say hello."}]
tools = [{"type": "function", "function": {"name": "weather", "parameters": {"type": "object", "properties": {"city": {"type": "string"}}}}}]
for provider, base in (("openai", url), ("hosted_vllm", url), ("anthropic", url.removesuffix("/v1"))):
    how = {"model": provider + "/gpt-4o-mini", "api_base": base, "api_key": "-", "temperature": 0, "max_tokens": 100}
    assert litellm.completion(messages=hello, **how).choices[0].message.content == "Hello there."
    assert "".join(c.choices[0].delta.content or "" for c in litellm.completion(messages=hello, stream=True, **how)) == "Hello there."
    chat = [{"role": "user", "content": "Weather in Rome?"}]
    message = litellm.stream_chunk_builder(list(litellm.completion(messages=chat, tools=tools, stream=True, **how))).choices[0].message
    call = message.tool_calls[0]
    assert json.loads(call.function.arguments) == {"city": "Rome"}, message
    chat += [message, {"role": "tool", "tool_call_id": call.id, "name": "weather", "content": "sunny"}]
    assert litellm.completion(messages=chat, tools=tools, **how).choices[0].message.content == "It is sunny."

how = {"api_base": url, "api_key": "-"}
assert litellm.responses(model="openai/gpt-4o-mini", input="Say hello.", temperature=0, **how).output[0].content[0].text == "Hello there."
assert litellm.text_completion(model="text-completion-openai/gpt-4o-mini", prompt="Say", max_tokens=3, **how).usage.completion_tokens > 0

how["custom_llm_provider"] = "openai"
row = json.dumps({"messages": [*hello, {"role": "assistant", "content": "Hi."}]}) + "\n"
rows = litellm.create_file(file=("train.jsonl", (row * 10).encode()), purpose="fine-tune", **how)
job = litellm.create_fine_tuning_job(model="gpt-4o-mini", training_file=rows.id, hyperparameters={"n_epochs": 1}, **how)
assert litellm.retrieve_fine_tuning_job(job.id, **how).hyperparameters.n_epochs == 1
print("litellm: three providers and a job")
