"""The jobs' process: stores calls on disk, makes them later, and keeps their results.

server              the process: its settings and its tasks
jobs_function       answers `funker.jobs`: submit, list, cancel and retry jobs
step_requests       its requests about steps
steps               what a job has done: steps, sleeps and waits, with their answers
fair_shares         lets only a few jobs of one customer run at a time
async_functions     answers `funker.async`, which serves `/async-function/`
anonymous_jobs      what an idempotency key proves in a request without a token
runner              makes the calls of jobs that are due
stopped_work        notices jobs and schedules that don't run, and a store that fails
job_retries         decides after a call whether the job is done, retried or dead (pure)
retention           removes old jobs
triggers            creates jobs for schedules and events
scheduled_runs      which runs of a schedule are due, and what happens to missed runs
events              reads events, and finds their subscribers (pure)
event_jobs          stores the jobs of events, without duplicates
callbacks           creates the job that reports the end of another job (pure)
callback_urls       which URLs a callback may call
callback_requests   sends the callback's request
call_history        collects what the router knows of finished calls, for `funker calls`
call_history_store  keeps that history on disk, and limits its size
minutes_store       how many calls ended in each minute, by function and version
paces               compares how fast functions answer with how fast they did before
function_states     how all functions are: figures, and what is wrong and why
page_function       answers `funker.page`, for the page and `funker ls`, and `funker.sign-in`
http_answers        results with a status and headers for HTTP
sign_in_codes       codes that give the token of a key once
job_owners          finds the jobs of a key, and transfers them to another
job_search          finds jobs by words in their input or error
job_json            jobs and their results as JSON (pure)
store               all queries for jobs
store_thread        runs queries in a thread, several in one transaction
database            the connection to SQLite or PostgreSQL
schema              the tables, and how older versions are migrated
volume              reports which jobs a node's volume contains
"""
