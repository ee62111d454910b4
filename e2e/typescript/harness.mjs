// What every scenario is given: a client, a worker that runs all workflows, and checks of all histories at the end.
import assert from 'node:assert/strict';
import { setTimeout as delay } from 'node:timers/promises';
import { NativeConnection, Worker } from '@temporalio/worker';
import * as laws from './laws.mjs';

export const REGISTRY = new Map();
const QUERY_ATTEMPTS = 4;
const DEADLINE_EXCEEDED = 4;
const CONNECT_MS = 60_000;

export function scenario(name, run) {
  REGISTRY.set(name, run);
}

/** A `Connection` or a `NativeConnection`. A kill may hit its greeting, which the SDK does not always repeat. */
export async function connect(kind, address, calm) {
  const deadline = Date.now() + CONNECT_MS;
  for (;;) {
    try {
      return await kind.connect({ address });
    } catch (error) {
      if (calm || Date.now() > deadline) throw error;
      await delay(50);
    }
  }
}

export class Env {
  constructor(name, stage) {
    this.name = name;
    this.stage = stage;
    this.client = stage.client;
    /** No answer and no task is lost: what is tried once happens once. */
    this.calm = stage.calm;
    this.queue = stage.queue;
    this.ids = 0;
    this.seen = new Set();
    this.histories = [];
  }

  id(suffix = ++this.ids) {
    return `${this.stage.queue}/${this.name}/${suffix}`;
  }

  async start(workflow, args = [], options = {}) {
    const workflowId = options.workflowId ?? this.id();
    const isNew = !options.workflowId;
    const handle = await this.client.workflow.start(workflow, { taskQueue: this.queue, args, ...options, workflowId }).catch((error) => {
      // Only the first run of a chain knows a start again whose answer was lost.
      if (this.calm || !isNew || error.name !== 'WorkflowExecutionAlreadyStartedError') throw error;
      return this.chain(workflowId);
    });
    this.watch(workflowId);
    return handle;
  }

  /** A handle like the one that the start of the latest chain of runs gave. */
  async chain(workflowId) {
    const { events } = await this.history(workflowId);
    const { firstExecutionRunId, originalExecutionRunId } = events[0].workflowExecutionStartedEventAttributes;
    if (firstExecutionRunId === originalExecutionRunId) throw new Error('the run that a start has made does not know it again');
    return Object.assign(this.client.workflow.getHandle(workflowId, undefined, { firstExecutionRunId }), { firstExecutionRunId });
  }

  async run(workflow, args = [], options = {}) {
    return await (await this.start(workflow, args, options)).result();
  }

  /** Its latest chain of runs is checked and replayed at the end. */
  watch(workflowId, runId) {
    this.seen.add(JSON.stringify([workflowId, runId]));
  }

  /** What `attempt` returns, as soon as that is something. */
  async until(attempt, what = 'it') {
    const deadline = Date.now() + (this.calm ? 60_000 : 90_000);
    for (;;) {
      const value = await attempt();
      if (value) return value;
      if (Date.now() > deadline) throw new Error(`${what} did not happen`);
      await delay(50);
    }
  }

  async failure(promise) {
    try {
      await promise;
    } catch (error) {
      return error;
    }
    throw new Error('it should have failed');
  }

  /** Nobody repeats a query whose task was lost on its way to the worker. */
  async query(handle, name, ...args) {
    const seconds = this.calm ? 60 : 15;
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.client.withDeadline(Date.now() + seconds * 1000, () => handle.query(name, ...args));
      } catch (error) {
        if (this.calm || attempt === QUERY_ATTEMPTS || error.cause?.code !== DEADLINE_EXCEEDED) throw error;
      }
    }
  }

  /**
   * A call that ends something. Where answers are lost its repetition finds that gone, which cannot be told from a
   * refusal: the caller has to assert that the first one worked.
   */
  async ending(call) {
    try {
      await call;
    } catch (error) {
      if (this.calm || !['WorkflowNotFoundError', 'ActivityNotFoundError'].includes(error.name)) throw error;
    }
  }

  async terminate(handle, reason) {
    await this.ending(handle.terminate(reason));
    assert.equal((await handle.describe()).status.name, 'TERMINATED');
  }

  /** A worker of its own: to be restarted, or with other options. */
  async worker(options) {
    return await Worker.create({
      connection: await connect(NativeConnection, this.stage.address, this.calm),
      workflowBundle: this.stage.bundle,
      activities: this.stage.activities,
      taskQueue: this.queue,
      shutdownGraceTime: '10s',
      ...options,
    });
  }

  async history(workflowId, runId) {
    return await this.client.workflow.getHandle(workflowId, runId).fetchHistory();
  }

  /** Laws for each run; returns the histories, for the replayer. */
  async check() {
    const queue = [...this.seen].map((one) => JSON.parse(one));
    const runs = new Map();
    while (queue.length) {
      const [workflowId, wanted] = queue.pop();
      const history = await this.history(workflowId, wanted);
      const started = history.events[0].workflowExecutionStartedEventAttributes;
      const runId = started.originalExecutionRunId;
      if (runs.has(runId)) continue;
      laws.check(history, `${workflowId} ${runId}`);
      runs.set(runId, { workflowId, history });
      if (started.continuedExecutionRunId) queue.push([workflowId, started.continuedExecutionRunId]);
      for (const event of history.events) {
        const child = event.childWorkflowExecutionStartedEventAttributes?.workflowExecution;
        if (child) queue.push([child.workflowId, child.runId]);
      }
    }
    this.histories = [...runs.values()].filter(({ history }) => laws.isClosed(history));
    return this.histories;
  }
}
