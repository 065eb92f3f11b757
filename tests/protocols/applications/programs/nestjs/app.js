// A NestJS microservice and its client, which uses requests and responses: `app.js publisher|worker`.
// The decorators are called as functions, so that the program needs no compiler.
'use strict';

const { writeSync } = require('node:fs');
const { setTimeout: sleep } = require('node:timers/promises');
const { inspect } = require('node:util');
require('reflect-metadata');
const { Controller, Logger, Module } = require('@nestjs/common');
const { NestFactory } = require('@nestjs/core');
const { ClientProxyFactory, Ctx, MessagePattern, Payload, Transport } = require('@nestjs/microservices');

const { BROKER_URL, GROUP, INTERVAL_MS, JOB_MS } = process.env;
const transport = { transport: Transport.RMQ, options: { urls: [BROKER_URL], queue: 'nestjs' } };

function record(kind, fields) {
  writeSync(1, `event ${JSON.stringify({ kind, time: Date.now() / 1000, ...fields })}\n`);
}

const describe = (error) => String(error?.err?.message ?? error?.message ?? inspect(error));
const recordError = (error) => record('error', { detail: describe(error) });
const logger = { log() {}, warn: recordError, error: recordError };

async function publish() {
  Logger.overrideLogger(logger);
  const client = ClientProxyFactory.create(transport);
  await client.connect();
  for (;;) {
    const job = `job-${GROUP}-${Date.now() + Number(JOB_MS)}`;
    record('sent', { job });
    client.send('work', job).subscribe({
      next: (answer) => record('answered', { job: answer }),
      error: (error) => record('failed', { job, detail: describe(error) }),
    });
    await sleep(Number(INTERVAL_MS));
  }
}

class JobController {
  async work(job, context) {
    record('received', { job, redelivered: context.getMessage().fields.redelivered });
    await sleep(Math.max(0, Number(job.split('-')[2]) - Date.now()));
    record('done', { job });
    return job;
  }
}

class AppModule {}

async function serve() {
  const { prototype } = JobController;
  Payload()(prototype, 'work', 0);
  Ctx()(prototype, 'work', 1);
  MessagePattern('work')(prototype, 'work', Object.getOwnPropertyDescriptor(prototype, 'work'));
  Controller()(JobController);
  Module({ controllers: [JobController] })(AppModule);
  const app = await NestFactory.createMicroservice(AppModule, { ...transport, logger });
  await app.listen();
}

(process.argv[2] === 'publisher' ? publish : serve)();
