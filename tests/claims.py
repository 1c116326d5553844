"""What each success and each status claims, and a test in which that claim would be false.

Each table maps a command or a status to its claims, and each claim to a test: a file below `tests`,
and a function in it. Such a test interrupts the command, stalls a component, or uses an odd
function or another environment, and requires that Funker then doesn't make the claim.
`tests/unit/test_claims.py` takes the rows from the command tree and from the statuses' definitions.
"""

from __future__ import annotations

#: The file and the name of a test, the latter without `test_`.
Test = tuple[str, str]
Table = dict[str, dict[str, Test]]

LOCAL = "integration/local/test_false_reports.py"
BROWSER = "integration/dashboard/test_false_reports.py"
IN_PROCESS = "unit/cli/test_false_reports.py"
CONDITIONS = "unit/telemetry/test_false_conditions.py"
SENTENCES = "unit/telemetry/test_function_conditions.py"
PROJECTS = "unit/cli/test_projects.py"
ROLLOUT_STEPS = "unit/deploy/test_rollout_steps.py"
SECRETS = "unit/cli/test_secret.py"
WEB_CANARIES = "journeys/test_web_canaries.py"
URL_CHECK = "journeys/test_web_url_check.py"
BACKUPS = "integration/local/test_backup.py"

# Tests that several rows share.
STALLED_AGENT = LOCAL, "no_command_takes_a_stalled_controller_for_a_stopped_one"
STALLED_RECONCILER = LOCAL, "a_stalled_reconciler_is_reported_by_the_commands_that_depend_on_it"
STALLED_JOB_SERVICE = LOCAL, "ls_says_unknown_while_the_job_service_is_stalled"
STALLED_PROCESS = LOCAL, "up_restarts_a_stalled_process"
STALLED_REPLICA = LOCAL, "a_function_whose_only_replica_is_stalled_is_not_ok"
UNCONFIRMED_CANCEL = LOCAL, "cancel_warns_if_a_stalled_replica_may_still_run_the_job"
ERROR_STATUS = LOCAL, "a_response_with_an_error_status_is_no_success"
JOB_ERROR_STATUS = LOCAL, "a_job_that_responded_with_an_error_status_says_so"
NOTHING_DONE = LOCAL, "the_commands_for_jobs_say_that_they_have_done_nothing"
STILL_FAILING = LOCAL, "a_deploy_is_not_unchanged_and_successful_while_the_function_fails"
INTERRUPTED = IN_PROCESS, "an_interrupt_or_a_broken_connection_is_no_success"
UNREPORTED = IN_PROCESS, "a_status_is_unknown_while_a_component_does_not_report"
NO_RESULT = IN_PROCESS, "config_and_init_fail_without_a_result"
REMOVED = BROWSER, "a_button_fails_for_a_function_that_has_been_removed"
SECOND = BROWSER, "a_signal_or_a_retry_that_comes_second_says_so"
ROUTER_STATUS = CONDITIONS, "a_condition_follows_the_router_s_status"
OWN_FUNCTION = CONDITIONS, "a_condition_belongs_only_to_its_function"
OWN_REPORT = CONDITIONS, "a_condition_of_the_controller_needs_its_own_report"
SENTENCE = SENTENCES, "a_status_becomes_a_sentence"
BACKLOG = SENTENCES, "a_backlog_has_the_count_of_the_store_and_not_that_of_the_router"
HEARTBEAT = (
    "unit/telemetry/test_controller_conditions.py",
    "an_unresponsive_or_failing_component_is_a_condition_after_30_seconds",
)
JOB_OUTCOME = "unit/jobs/queue/test_retries.py", "an_error_ends_a_job_or_leads_to_a_retry"
STEP_LABEL = "unit/jobs/queue/test_step_status.py", "what_has_run_is_never_shown_as_not_run"
REPLICA_ROWS = (
    "unit/jobs/dashboard/test_replica_list.py",
    "tasks_are_joined_with_the_router_s_replicas_and_problems_come_first",
)
UNLISTED_TASK = (
    "unit/jobs/dashboard/test_replica_list.py",
    "a_task_that_the_router_lacks_is_running_only_if_it_needs_no_router",
)
UNMEASURED = (
    "swarm/test_cpu_scaling.py",
    "a_service_with_a_published_port_follows_its_load_unless_a_node_is_unmeasured",
)
NODE_REPORT = (
    "unit/backends/swarm/services/test_node_status.py",
    "a_report_lists_what_runs_on_a_node_and_what_the_node_lacks",
)
BROKEN_CHANGE = "contract/test_rollouts.py", "a_broken_change_leaves_the_working_version"
OVERTAKEN = "contract/test_versions.py", "an_overtaken_command_does_not_report_what_it_has_written"
CONCURRENT_CHANGES = "unit/backends/swarm/rollout/test_outside_changes.py"
OUTCOMES = "contract/test_changes.py", "a_deploy_reports_created_unchanged_or_updated"

#: Exit code 0, and the success lines.
COMMANDS: Table = {
    "new": {"the files are the template's": ("unit/cli/test_new.py", "new_overwrites_nothing")},
    "dev": {
        "`is up again`: the saved code serves": (
            "integration/local/test_dev.py",
            "an_edit_is_served_and_a_broken_edit_leaves_the_last_good_version",
        ),
    },
    "up": {
        "`is up already`: each process responds": STALLED_PROCESS,
        "on a swarm, each task runs": (
            "unit/backends/swarm/control_plane/test_readiness.py",
            "an_error_quotes_the_failed_task_and_not_the_healthy_one",
        ),
        "`is up already`: the agent responds": (LOCAL, "up_restarts_a_stalled_agent"),
    },
    "deploy": {
        "a replica of the new version has started": BROKEN_CHANGE,
        "the router has the new version": STALLED_RECONCILER,
        "no other command has replaced the version or the replica count": OVERTAKEN,
        "every function of the project is deployed": (
            PROJECTS,
            "a_partly_failed_deploy_reports_what_changed_and_ls_shows_it_as_incomplete",
        ),
        "with --canary, too": (
            IN_PROCESS,
            "a_promoted_canary_does_not_hide_the_failure_of_another_function",
        ),
        "each secret has its whole value": (
            SECRETS,
            "a_dollar_sign_that_cuts_a_secret_stops_the_deploy",
        ),
        "the function is in /metrics, /openapi.json and the MCP tools": (
            "journeys/test_odd_functions.py",
            "a_function_is_in_each_document_or_its_deploy_has_warned",
        ),
        "it has its schemas, from any virtual environment": (
            "journeys/test_second_environment.py",
            "a_deploy_runs_the_function_s_python_with_the_controller_s_runtime",
        ),
        "the printed URL doesn't give 500": (
            URL_CHECK,
            "no_visitor_reaches_a_version_whose_url_gives_500",
        ),
        "a new app accepts its host name": (
            URL_CHECK,
            "an_app_that_refuses_every_page_stays_but_its_deploy_fails",
        ),
        "nor another error": (URL_CHECK, "another_error_is_a_warning_with_the_app_s_output"),
        "no waiting job will stop": (
            "integration/jobs/test_code_changes.py",
            "a_job_ends_rightly_or_stops_as_the_check_has_said",
        ),
        "nor a running one": (
            "journeys/test_workflow_changes.py",
            "the_replay_check_samples_a_running_job_and_counts_the_others",
        ),
        "each --check has passed": (LOCAL, "a_smoke_test_fails_for_an_error_status"),
        "--dry-run: a pinned function would stay pinned": (
            IN_PROCESS,
            "a_dry_run_shows_that_a_deploy_would_unpin_a_function",
        ),
        "--dry-run: nothing would change": (
            LOCAL,
            "the_exit_code_is_true_if_nobody_reads_the_output",
        ),
    },
    "call": {
        "the function has succeeded, in each call of --repeat": ERROR_STATUS,
        "`queue_full`: so many calls have started meanwhile": (
            "unit/router/core/scheduling/test_load_shedding.py",
            "a_call_that_has_moved_to_another_queue_is_not_told_of_an_overload",
        ),
    },
    "logs": {
        "--call: the output is that of this call": (
            "unit/cli/test_logs.py",
            "an_invalid_unknown_or_foreign_call_id_is_a_usage_error",
        ),
    },
    "ls": {
        "`ok`: a replica responds": STALLED_REPLICA,
        "`ok`: no backlog waits": (
            "integration/local/test_stall_reporting.py",
            "a_backlog_is_counted_for_those_who_may_see_it_and_is_never_guessed",
        ),
        "`ok`: visitors get more than 4xx": (LOCAL, "an_app_that_only_responds_with_404_is_not_ok"),
        "`gets 50 %`: the canary does, also when asleep": (
            WEB_CANARIES,
            "a_sleeping_canary_wakes_with_its_share_of_the_requests",
        ),
        "`ok`: no job has failed": STALLED_JOB_SERVICE,
        "`ok`: the router knows the function": STALLED_RECONCILER,
        "`ok`: the status could be read": (IN_PROCESS, "the_status_is_unknown_on_a_drained_node"),
        "`ok` for a preview: each function is": (
            IN_PROCESS,
            "a_preview_is_ok_only_if_its_functions_are",
        ),
        "`unreachable: no router`: none runs": STALLED_AGENT,
        "`outdated`: the runtime differs from the command's": (
            "unit/cli/test_functions.py",
            "ls_marks_functions_with_an_outdated_runtime",
        ),
        "`called directly`: no replica has joined the router": (
            "unit/cli/views/test_function_status.py",
            "the_status_column_combines_several_states",
        ),
    },
    "open": {"the controller accepts the link": STALLED_AGENT},
    "rm": {
        "the function no longer serves": STALLED_AGENT,
        "the router refuses its calls": STALLED_RECONCILER,
        "each function is removed": (
            "unit/cli/test_functions.py",
            "rm_continues_after_a_function_that_cannot_be_removed",
        ),
        "a preview's jobs are cancelled": (
            LOCAL,
            "rm_says_that_it_could_not_cancel_the_jobs_of_a_preview",
        ),
    },
    "down": {
        "`stopped`: it has exited": (LOCAL, "down_stops_a_stalled_agent"),
        "`isn't up`: none of its processes runs": (
            "integration/local/test_crashes.py",
            "down_stops_the_processes_of_a_killed_controller",
        ),
    },
    "init": {"the file lists a function": NO_RESULT},
    "config": {"the settings are valid": NO_RESULT},
    "run": {"the call has succeeded": ERROR_STATUS},
    "build": {
        "the image has its packages": (
            "integration/local/test_packages.py",
            "a_failed_installation_or_build_is_an_error",
        ),
    },
    "push": {"the registry has the image": ("swarm/test_registry.py", "a_failed_push_has_a_hint")},
    "versions": {
        "each version has worked": (
            "contract/test_versions.py",
            "no_rollback_chooses_a_version_that_never_worked",
        ),
    },
    "diff": {"both versions exist": (PROJECTS, "versions_are_listed_and_compared")},
    "rollback": {
        "the earlier version serves": BROKEN_CHANGE,
        "waiting jobs can continue in it": (
            "journeys/test_workflow_changes.py",
            "a_job_that_has_run_in_a_canary_waits_for_it_and_stops_without_it",
        ),
        "its settings apply": STALLED_RECONCILER,
    },
    "rebuild": {
        "`has the current runtime`": STALLED_AGENT,
        "`no function is outdated`, awake or not": (
            "unit/cli/test_functions.py",
            "rebuild_outdated_includes_functions_without_replicas",
        ),
    },
    "scale": {
        "so many replicas run": (LOCAL, "scale_reports_the_replicas_that_it_was_asked_for"),
        "no other command has replaced the count": OVERTAKEN,
        "nor the pin": (CONCURRENT_CHANGES, "scale_fails_as_soon_as_another_command_overtakes_it"),
        "a controller runs them": (LOCAL, "scale_says_that_no_replica_runs_without_a_controller"),
        "0: nothing serves its calls": (
            IN_PROCESS,
            "scaling_to_zero_says_that_the_canary_still_serves",
        ),
        "`scales with the load`": STALLED_RECONCILER,
    },
    "exec": {
        "the command has exited with 0": (
            "journeys/test_exec.py",
            "a_command_has_the_functions_settings_its_streams_and_its_exit_code",
        ),
        "the command has seen the function's data": (
            "swarm/test_exec_on_worker.py",
            "a_command_runs_nowhere_else_while_its_node_takes_no_tasks",
        ),
    },
    "sleep": {
        "`is asleep`": ("journeys/test_waking.py", "sleep_skips_only_the_idle_time"),
    },
    "wake": {
        "`is ready`": ("journeys/test_waking.py", "wake_fails_with_the_reason_and_leaves_no_hold"),
    },
    "restart": {
        "an app's URL doesn't give 500": (URL_CHECK, "a_restart_that_breaks_the_url_is_refused"),
        "the function still has so many replicas": (
            CONCURRENT_CHANGES,
            "a_restart_reports_what_it_finds_at_its_end",
        ),
        "`restarted`: all replicas are new": (
            "journeys/test_restart.py",
            "a_restart_replaces_all_replicas_or_none",
        ),
    },
    "submit": {"the job is stored": STALLED_AGENT},
    "publish": {"a function gets the event": NOTHING_DONE},
    "jobs ls": {"the list is the store's": STALLED_AGENT, "`done` is no error": JOB_ERROR_STATUS},
    "jobs run": {"the job is stored": STALLED_AGENT},
    "jobs inspect": {"`done` is no error": JOB_ERROR_STATUS},
    "jobs result": {"the job is done": NOTHING_DONE, "the result is no error": JOB_ERROR_STATUS},
    "jobs cancel": {
        "this command has ended the job": NOTHING_DONE,
        "the job has stopped": (IN_PROCESS, "cancel_says_that_a_job_has_not_stopped_in_time"),
        "`cancelled`: the handler no longer runs": UNCONFIRMED_CANCEL,
    },
    "jobs retry": {"so many jobs run again": NOTHING_DONE},
    "jobs transfer": {"the key has the jobs": NOTHING_DONE},
    "jobs rm": {"so many jobs are deleted": NOTHING_DONE},
    "jobs steps": {
        "a `cancelled` step hasn't run": STEP_LABEL,
        "the handler has got a signal that is `done`": (
            "unit/jobs/api/test_step_requests.py",
            "a_signal_is_unread_until_the_handler_has_got_it",
        ),
    },
    "jobs signal": {"the job can get the signal": NOTHING_DONE},
    "jobs answer": {"the job can get the signal": NOTHING_DONE},
    "inspect": {"no warning: nothing is wrong": UNREPORTED},
    "calls": {"no call is missing": STALLED_JOB_SERVICE},
    "replay": {"the call has succeeded": JOB_ERROR_STATUS},
    "volume ls": {
        "`ok`: its home is available, and has it": (
            "swarm/test_volumes.py",
            "an_app_and_its_worker_wait_for_their_node_and_everybody_is_told",
        ),
    },
    "volume home": {
        "the node has files, or the user wants none": (
            "swarm/test_volumes.py",
            "nothing_starts_on_a_volume_that_was_pruned_on_a_drained_node",
        ),
    },
    "volume move": {
        "the copy is complete": (
            "swarm/test_volumes.py",
            "a_failed_move_leaves_the_home_and_can_be_repeated",
        ),
    },
    "top": {"a sum has all nodes": UNMEASURED},
    "nodes": {
        "a node has the images that it needs": NODE_REPORT,
        "`ready`": STALLED_AGENT,
        "`ok`: large packets have passed": (
            "unit/backends/swarm/test_mtu.py",
            "a_node_is_only_ok_if_large_packets_have_passed_on_both_networks",
        ),
    },
    "secret create": {
        "functions start with the new value": BROKEN_CHANGE,
        "an app's URL doesn't give 500": (URL_CHECK, "a_secret_that_breaks_the_url_is_refused"),
        "`replaced`: there was an old value": (
            SECRETS,
            "replace_says_whether_it_created_or_replaced_and_who_uses_the_secret",
        ),
        "the function gets this secret, and not its project's": (
            SECRETS,
            "replace_refuses_the_secret_of_a_project",
        ),
        "no replica has the old value": (
            "journeys/test_secrets.py",
            "a_replacement_that_was_killed_before_its_restarts_is_completed",
        ),
        "no release command was stopped or repeated": (
            "journeys/test_web_updates.py",
            "a_new_secret_neither_stops_nor_repeats_a_release_command",
        ),
    },
    "secret ls": {"the list is complete": INTERRUPTED},
    "secret rm": {
        "no function has the secret": (
            "contract/test_secrets_and_configs.py",
            "a_secret_is_created_read_and_removed",
        ),
    },
    "keys create": {
        "`works now`": STALLED_AGENT,
        "the user has the token": (
            "unit/cli/test_keys.py",
            "keys_and_files_are_unchanged_if_the_token_cannot_be_printed",
        ),
    },
    "keys ls": {"a key is valid": (IN_PROCESS, "keys_ls_does_not_show_an_expired_key_as_valid")},
    "keys rm": {
        "the local router rejects the key": STALLED_AGENT,
        "a swarm's router rejects the key": (
            IN_PROCESS,
            "keys_rm_says_if_a_router_may_still_accept_the_key",
        ),
        "each key is removed": (LOCAL, "a_command_finishes_its_work_if_nobody_reads_its_output"),
    },
    "keys rotate": {"the replicas work with a new key": BROKEN_CHANGE},
    "keys init": {
        "`The keys exist`": (LOCAL, "keys_init_says_that_the_keys_exist_only_if_they_do")
    },
    "keys shared": {"a controller accepts the key": STALLED_AGENT},
    "invite": {
        "the link leads to the app": (
            "integration/local/test_run.py",
            "invite_distinguishes_a_missing_controller_from_a_missing_gateway",
        ),
    },
    "mcp": {"the controller accepts the token": STALLED_AGENT},
    "backup": {
        "the archive is complete": (
            "unit/backup/test_archive.py",
            "the_output_of_a_failed_backup_is_refused",
        ),
    },
    "restore": {
        "the archive was whole, and this release can read it": (
            BACKUPS,
            "unusable_archives_are_refused_before_anything_changes",
        ),
        "everything is restored": (
            BACKUPS,
            "an_interrupted_restore_blocks_up_until_it_is_repeated",
        ),
    },
    "adopt": {
        "a service can sleep": (
            "unit/spec/adoption/test_advice.py",
            "a_service_that_must_stay_awake_gets_the_reason",
        ),
    },
    "import": {
        "the file is converted": (
            "unit/cli/test_import_stack.py",
            "an_invalid_stack_file_is_a_usage_error",
        ),
    },
}

#: The statuses of a function in `funker ls` and on the dashboard, by `Condition.kind`.
FUNCTION_CONDITIONS: Table = {
    "start": {
        "no replica can serve": SENTENCE,
        "a call needs the missing image": (
            SENTENCES,
            "a_missing_image_is_reported_if_a_call_would_need_it",
        ),
    },
    "crash": {"the process keeps ending": ROUTER_STATUS},
    "unhealthy": {"replicas keep failing their health check": ROUTER_STATUS},
    "circle": {"calls wait for each other": ROUTER_STATUS},
    "errors": {"more calls fail than by chance, and they still do": SENTENCE},
    "refused": {"no response was successful": ROUTER_STATUS},
    "denied": {"admission policies have refused most requests": ROUTER_STATUS},
    "abandoned": {"most requests got no response": ROUTER_STATUS},
    "steps": {"more steps fail than by chance": ROUTER_STATUS},
    "schedule": {"this function has missed a run": OWN_FUNCTION},
    "blocked": {
        "a due run waits for an unfinished one": (
            "unit/jobs/triggers/test_cron.py",
            "a_blocked_schedule_names_the_run_and_counts_the_skipped_ones",
        )
    },
    "due": {
        "its jobs have been due for 30 s": (
            SENTENCES,
            "a_function_whose_jobs_or_runs_have_stopped_isn_t_ok",
        ),
    },
    "jobs": {"it has failed jobs": OWN_FUNCTION},
    "waiting": {"calls have waited for a second": SENTENCE},
    "backlog": {"so many jobs are due": BACKLOG},
    "saturated": {
        "nothing adds replicas": (
            "unit/reconciler/autoscaling/test_saturation.py",
            "replicas_that_suffice_or_are_being_scaled_are_not_saturated",
        )
    },
    "unmeasured": {"it doesn't scale down": UNMEASURED},
    "held": {"so many jobs wait for a concurrency key": BACKLOG},
    "throttled": {
        "so many jobs exceed the job rate": (
            "unit/jobs/queue/scheduling/test_rates.py",
            "only_the_due_jobs_beyond_the_rate_are_throttled",
        )
    },
    "uncounted": {
        "the store doesn't respond": (
            "unit/jobs/dashboard/test_waiting_jobs.py",
            "the_overview_says_that_the_count_is_unknown_while_the_store_fails",
        )
    },
    "unpushed": {"its image is on one node": OWN_FUNCTION},
    "slow": {
        "it is slower than its baseline": (
            SENTENCES,
            "a_slower_function_is_named_with_the_version",
        ),
    },
    "recovering": {
        "the slow version is gone": (
            SENTENCES,
            "slow_callers_are_shown_as_recovering_with_their_callee",
        ),
    },
    "rollback": {"the controller has restored a version": ROUTER_STATUS},
    "answers": {"its jobs wait for a signal": OWN_FUNCTION},
    "quiet": {
        "nobody has called it": (SENTENCES, "an_unused_function_is_reported_with_its_idle_time"),
    },
    "warning": {"the problem doesn't keep it from starting": ROUTER_STATUS},
    "awake": {"it has a replica": ROUTER_STATUS},
    "stopped": {"a call doesn't start it": ROUTER_STATUS},
    "asleep": {"a call starts it": ROUTER_STATUS, "the reconciler runs": UNREPORTED},
    "starting": {"no replica is ready, and none has failed": ROUTER_STATUS},
    "unknown": {"a component doesn't report": UNREPORTED},
    "incomplete": {
        "a deploy hasn't finished": (PROJECTS, "each_remedy_clears_the_incomplete_state"),
    },
}

#: The warnings about the controller, by `ControllerCondition.kind`.
CONTROLLER_CONDITIONS: Table = {
    "router": {"`funker up` restarts it": STALLED_PROCESS},
    "reconciler": {"it is silent": HEARTBEAT, "`funker up` restarts it": STALLED_PROCESS},
    "gateway": {"there is one, and it is silent": HEARTBEAT},
    "jobs": {"it is silent": HEARTBEAT, "`funker up` restarts it": STALLED_PROCESS},
    "store": {"it has failed for 30 s": HEARTBEAT},
    "backup": {"a backup has failed": OWN_REPORT},
    "paused": {"jobs are paused": OWN_REPORT},
    "node": {"it has been down for 30 s": OWN_REPORT},
    "disk": {
        "the disk is still nearly full": (
            "integration/local/test_stall_reporting.py",
            "a_nearly_full_disk_is_reported_until_there_is_clearly_more_space",
        ),
    },
    "registry": {"it has been down for 30 s": HEARTBEAT},
    "pull": {"a node can't pull": OWN_REPORT},
    "address": {"it has been down for 30 s": OWN_REPORT},
    "certificates": {"a copy has failed for 30 s": OWN_REPORT},
    "engine": {
        "it is the engine that has failed": (
            "unit/notifications/test_evidence.py",
            "a_message_quotes_the_evidence_of_its_own_problem",
        )
    },
}

DEPLOY_OUTCOMES: Table = {
    "created": {"the function works": STILL_FAILING, "it can be called": STALLED_RECONCILER},
    "updated": {"the new version serves": BROKEN_CHANGE},
    "unchanged": {"nothing differs": OUTCOMES, "the function works": STILL_FAILING},
}

#: How a rollout has ended, in `funker deploy --canary`, `inspect` and the dashboard.
ROLLOUT_OUTCOMES: Table = {
    "kept": {
        "the version doesn't crash": (
            "contract/test_crash_loops.py",
            "a_version_that_crash_loops_is_rolled_back",
        ),
    },
    "promoted": {
        "visitors got no worse responses": (
            WEB_CANARIES,
            "a_web_app_s_canary_is_judged_by_its_statuses",
        ),
        "the canary has replaced the function": (
            ROLLOUT_STEPS,
            "a_promotion_is_retried_until_its_deadline_and_does_not_reject_the_version",
        ),
    },
    "aborted": {
        "this canary is removed": (ROLLOUT_STEPS, "a_decision_does_not_apply_to_the_next_canary"),
    },
    "rolled_back": {
        "the earlier version has started": (
            ROLLOUT_STEPS,
            "a_rollback_that_does_not_start_is_not_retried",
        ),
    },
    "withdrawn": {
        "another version has taken its place": (
            ROLLOUT_STEPS,
            "a_promotion_replaces_no_version_that_was_deployed_after_the_decision",
        ),
    },
    "failed": {
        "the decision wasn't overtaken": (
            ROLLOUT_STEPS,
            "a_user_s_change_before_a_rollback_withdraws_it",
        ),
    },
}

JOB_STATES: Table = {
    "waiting": {"it may still run": JOB_OUTCOME},
    "running": {"its call hasn't ended": JOB_OUTCOME},
    "done": {"it has returned a result": JOB_OUTCOME, "that is no error": JOB_ERROR_STATUS},
    "cancelled": {
        "it hadn't finished before": NOTHING_DONE,
        "without a note: its handler has stopped": (
            "unit/jobs/queue/test_retries.py",
            "a_cancelled_job_says_if_its_handler_may_have_kept_running",
        ),
    },
    "dead": {"it has failed, and has no retry left": JOB_OUTCOME},
    "lost": {"it may have run, and must not run twice": JOB_OUTCOME},
}

#: The states in the dashboard's list of replicas.
REPLICA_STATES: Table = {
    "starting": {"its task is still wanted": REPLICA_ROWS},
    "running": {
        "it is neither silent, nor on a lost node": REPLICA_ROWS,
        "the router hasn't lost it": UNLISTED_TASK,
    },
    "not connected": {"it is meant to join the router": UNLISTED_TASK},
    "stopping": {"its task hasn't ended": REPLICA_ROWS},
    "unresponsive": {"it isn't merely busy": REPLICA_ROWS},
}

#: The heading of each view of the dashboard, by its file.
DASHBOARD_VIEWS: Table = {
    "functions": {
        "`OK`: each function serves, and the page is current": (
            BROWSER,
            "the_list_is_not_ok_while_a_function_is_stopped_or_the_gateway_is_stalled",
        ),
    },
    "function": {"no condition: a replica responds": ROUTER_STATUS},
    "call": {"`succeeded`": (BROWSER, "a_call_with_an_error_status_has_not_succeeded")},
    "jobs": {
        "`No job has failed`": (
            "integration/dashboard/test_dashboard.py",
            "failed_jobs_can_be_retried_and_a_schedule_run_now",
        ),
    },
    "job": {"`done` is no error": JOB_ERROR_STATUS},
    "nodes": {"`ready`: the node is active, and lacks nothing": NODE_REPORT},
    "sign-in": {
        "the link is valid": (
            "integration/dashboard/test_dashboard.py",
            "a_sign_in_link_works_only_once",
        ),
    },
}

#: What the dashboard's buttons confirm, by the request that they send.
DASHBOARD_ACTIONS: Table = {
    "scale": {"`Starting`": REMOVED},
    "restart": {"`Restarted`": REMOVED},
    "rollback": {"`Rolled back`": REMOVED},
    "answer": {"the job gets this signal": SECOND},
    "retry": {"`Retrying`": SECOND},
    "cancel": {
        "`Cancelled`": (BROWSER, "a_job_that_has_ended_meanwhile_is_not_shown_as_cancelled")
    },
    "submit": {"`Submitted`": (BROWSER, "the_run_of_a_stopped_function_is_only_submitted")},
}
