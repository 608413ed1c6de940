#!/usr/bin/env bash
# Runs unmodified clients against `skein serve --train` and a tiny model: OpenAI's for Python and Node, Anthropic's, LangChain's
# agents, Vercel's AI SDK, litellm and lm-eval. They are installed into .cache/clients, once, in the versions that
# scripts/clients pins. Needs Python 3.11 or later, and Node 22 or later.
#
#   scripts/clients.sh [CHECK...]     of openai, agents, langchain, litellm, lm_eval, node; all if none is named
set -euo pipefail

cd "$(dirname "$0")/.."
scripts=$PWD/scripts skein=$(realpath "${SKEIN:-bin/skein}") home=${CLIENTS:-$PWD/.cache/clients}
[ $# -gt 0 ] || set -- openai agents langchain litellm lm_eval node

fail() {
	echo "clients: $*" >&2
	exit 1
}

command -v python3 >/dev/null || fail "python3 is missing; install it (Debian: apt-get install python3 python3-venv)"
if ! cmp -s scripts/clients/requirements.txt "$home/requirements.txt"; then
	echo "installing the Python clients into $home, once"
	python3 -m venv "$home/python"
	"$home/python/bin/python" -m pip install --quiet --only-binary=:all: uv==0.13.15
	"$home/python/bin/uv" pip install --quiet --python "$home/python" --only-binary :all: --no-deps -r scripts/clients/requirements.txt
	cp scripts/clients/requirements.txt "$home/"
fi
if [[ " $* " == *" node "* ]]; then
	node -e 'process.exit(+(parseInt(process.versions.node) < 22))' 2>/dev/null || fail "the clients for Node need Node 22 or later; put it on PATH, or name other checks"
	if ! cmp -s scripts/clients/package-lock.json "$home/installed.json"; then
		echo "installing the clients for Node into $home, once"
		cp scripts/clients/package{,-lock}.json "$home/"
		npm ci --prefix "$home" --ignore-scripts --no-audit --no-fund --silent
		cp scripts/clients/package-lock.json "$home/installed.json"
	fi
	cp scripts/clients/check.mjs "$home/" # Node looks for packages beside a script
fi

work=$(mktemp -d) server=
trap '[ -z "$server" ] || { kill "$server"; wait "$server"; } 2>/dev/null; rm -rf "$work"' EXIT
cd "$work"
python=$home/python/bin/python
"$python" "$scripts/clients/model.py" .
"$skein" train -f job.yaml --cache cache >train.log 2>&1 || fail "the model was not trained: $(tail -n 5 train.log)"
touch serving
"$skein" serve gpt-4o-mini=./tiny --listen 127.0.0.1:0 --threads 1 --train --train-set resources.threads=1 >serving 2>serve.log &
server=$!
until url=$(grep -o 'http://[^,]*' serving); do
	kill -0 "$server" 2>/dev/null || fail "the server has ended: $(cat serve.log)"
	sleep 0.1
done

# No client asks anybody but the server.
export OPENAI_BASE_URL=$url OPENAI_API_KEY=- LITELLM_LOCAL_MODEL_COST_MAP=True LITELLM_LOCAL_ANTHROPIC_BETA_HEADERS=True LANGSMITH_TRACING=false
export HF_HUB_OFFLINE=1 HF_DATASETS_OFFLINE=1 HF_HOME=$work/hub TQDM_DISABLE=1
failed=
for check; do
	case $check in
	agents) "$python" "$scripts/oracle/agents_check.py" "${url%/v1}" ;;
	node) node "$home/check.mjs" ;;
	*) "$python" "$scripts/clients/check_$check.py" "$skein" ./tiny ;;
	esac || {
		failed+=" $check"
		tail -n 3 serve.log >&2
	}
done
[ -z "$failed" ] || fail "failed:$failed"
echo "clients ok"
