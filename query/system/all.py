"""Looks up system tables by name, and imports the modules that implement them on first use."""

from __future__ import annotations

from importlib import import_module

from query.errors import unsupported
from query.resolution.system_rows import SYSTEM_TABLES, SystemRelation
from query.system.library import Rows, RowsWith, SystemTables, system_records

FAMILIES: dict[str, str] = {
    "query.system.relations": "pg_class pg_attribute pg_attrdef pg_sequence",
    "query.system.indexes": "pg_index pg_constraint",
    "query.system.types": "pg_type pg_proc pg_cast",
    "query.system.enum_types": "pg_enum",
    "query.system.triggers": "pg_trigger triggers triggered_update_columns",
    "query.system.databases": "pg_namespace pg_database pg_description pg_init_privs pg_default_acl",
    "query.system.extensions": "pg_extension pg_available_extensions pg_available_extension_versions pg_opclass",
    "query.system.locks": "pg_locks",
    "query.system.time_zones": "pg_timezone_names pg_timezone_abbrevs",
    "query.system.routines": "pg_language routines parameters routine_privileges",
    "query.system.changes": "freecloud_changes",
    "query.system.instances": "db_instances",
    "query.system.dependencies": "pg_depend pg_rewrite",
    "query.system.roles": "pg_authid pg_auth_members pg_roles pg_shadow pg_user pg_group pg_db_role_setting",
    "query.system.activity": "pg_settings pg_stat_activity pg_prepared_statements pg_cursors pg_stat_database",
    "query.system.views": "pg_tables pg_views pg_indexes pg_sequences pg_stat_user_tables pg_stat_sys_tables "
    "pg_stat_all_tables pg_statio_user_tables pg_statio_sys_tables pg_statio_all_tables freecloud_tables "
    "pg_matviews pg_stat_user_indexes pg_statio_user_indexes",
    "query.system.standard_tables": "information_schema_catalog_name schemata tables views view_table_usage columns "
    "column_column_usage element_types sequences",
    "query.system.standard_constraints": "table_constraints key_column_usage referential_constraints "
    "check_constraints constraint_column_usage constraint_table_usage",
    "query.system.standard_privileges": "table_privileges role_table_grants column_privileges enabled_roles "
    "applicable_roles role_column_grants",
}
"""Which module has which tables."""

EMPTY = frozenset(
    """
    pg_event_trigger
    pg_foreign_data_wrapper pg_foreign_server pg_foreign_table pg_inherits pg_largeobject
    pg_largeobject_metadata pg_parameter_acl pg_partitioned_table pg_policies pg_policy
    pg_prepared_xacts pg_publication pg_publication_namespace pg_publication_rel pg_publication_tables
    pg_replication_origin pg_replication_origin_status pg_replication_slots pg_rules pg_seclabel
    pg_seclabels pg_shdepend pg_shdescription pg_shseclabel pg_stat_gssapi pg_stat_progress_analyze
    pg_stat_progress_basebackup pg_stat_progress_cluster pg_stat_progress_copy pg_stat_progress_create_index
    pg_stat_progress_vacuum pg_stat_replication pg_stat_replication_slots pg_stat_ssl pg_stat_subscription
    pg_stat_user_functions pg_stat_wal_receiver pg_statistic pg_statistic_ext pg_statistic_ext_data pg_stats
    pg_stats_ext pg_subscription pg_subscription_rel pg_transform pg_user_mapping pg_user_mappings
    attributes check_constraint_routine_usage column_domain_usage column_options
    domain_constraints domain_udt_usage domains foreign_data_wrapper_options foreign_data_wrappers
    foreign_server_options foreign_servers foreign_table_options foreign_tables transforms
    user_defined_types user_mapping_options user_mappings
    """.split()  # noqa: SIM905  # a list of words is read as one
)
"""Of what this database does not have, or keeps no record of."""

_modules = {name: module for module, names in FAMILIES.items() for name in names.split()}


def find(relation: SystemRelation) -> tuple[Rows, dict[str, RowsWith]]:
    """What gives the rows of a system table, and what gives those with a number in one of some columns.

    Raises:
        SqlError: 0A000 for one that would have rows in PostgreSQL.
    """
    name = relation.name
    if name in _modules:
        tables: SystemTables = import_module(_modules[name]).TABLES
        return tables.rows[name], tables.rows_with.get(name, {})
    if name in SYSTEM_TABLES:
        first = relation.columns[0].name
        return (lambda seen: system_records(name)), {first: lambda seen, number: system_records(name, number)}
    if name in EMPTY:
        return (lambda seen: ()), {}
    raise unsupported(f"the system table {relation.schema}.{name}")
