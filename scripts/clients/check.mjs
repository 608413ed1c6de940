// OpenAI's client for Node and Vercel's AI SDK, led to `skein serve --train` by OPENAI_BASE_URL alone.
import assert from "node:assert/strict";
import { setTimeout } from "node:timers/promises";
import { openai } from "@ai-sdk/openai";
import { generateText, Output, stepCountIs, streamText, tool } from "ai";
import OpenAI, { toFile } from "openai";
import { z } from "zod";

const client = new OpenAI();
const hello = [{ role: "user", content: "Say hello." }];
const row = JSON.stringify({ messages: [...hello, { role: "assistant", content: "It is Rome." }] }) + "\n";
const file = await client.files.create({ file: await toFile(Buffer.from(row.repeat(30)), "train.jsonl"), purpose: "fine-tune" });
let job = await client.fineTuning.jobs.create({
  model: "gpt-4o-mini-2024-07-18", training_file: file.id, seed: 1, hyperparameters: { learning_rate_multiplier: 5 },
});
while (!["succeeded", "failed", "cancelled"].includes(job.status)) {
  await setTimeout(200);
  job = await client.fineTuning.jobs.retrieve(job.id);
}
assert.equal(job.status, "succeeded", job.error?.message);
const events = await Array.fromAsync(client.fineTuning.jobs.listEvents(job.id));
assert.equal(events.filter((e) => e.type === "metrics").length, 30 * job.hyperparameters.n_epochs);
assert.equal(await client.chat.completions.stream({ model: job.fine_tuned_model, messages: hello, temperature: 0 }).finalContent(), "It is Rome.");
assert.equal((await client.responses.stream({ model: "gpt-4o-mini", input: hello, temperature: 0 }).finalResponse()).output_text, "Hello there.");

const asked = [];
const forecast = ({ city }) => (asked.push(city), "sunny");
const question = [{ role: "user", content: "Weather in Rome?" }];
const runner = client.chat.completions.runTools({
  model: "gpt-4o-mini", messages: question, temperature: 0, stream: true,
  tools: [{ type: "function", function: { name: "weather", function: forecast, parse: JSON.parse, parameters: { type: "object" } } }],
});
assert.equal(await runner.finalContent(), "It is sunny.");
console.log("openai for Node:", job.fine_tuned_model);

const tools = { weather: tool({ description: "Tells the weather.", inputSchema: z.object({ city: z.string() }), execute: forecast }) };
for (const model of [openai("gpt-4o-mini"), openai.chat("gpt-4o-mini")]) { // the first speaks the Responses API
  const how = { model, temperature: 0, maxOutputTokens: 100, maxRetries: 0 };
  const agent = { ...how, messages: question, tools, stopWhen: stepCountIs(3) };
  assert.equal((await generateText(agent)).text, "It is sunny.");
  assert.equal(await streamText(agent).text, "It is sunny.");
  const first = await generateText({ ...how, messages: hello });
  await generateText({ ...how, messages: [...hello, ...first.response.messages, ...hello] });
  const { output } = await generateText({ ...how, prompt: "Where to?", output: Output.object({ schema: z.object({ city: z.enum(["Rome", "Oslo"]) }) }) });
  assert.ok(["Rome", "Oslo"].includes(output.city));
}
assert.deepEqual(asked, Array(5).fill("Rome"));
console.log("AI SDK: the agent called its tool and answered");
